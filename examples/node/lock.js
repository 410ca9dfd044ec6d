// Holds the lock jobs/report until stdin ends. The keyspace "jobs" must be strong.
import { text } from 'node:stream/consumers';

const api = process.env.MESHKV_ADDR ?? 'http://127.0.0.1:7951';
const accessToken = process.env.MESHKV_ACCESS_TOKEN;
const headers = accessToken ? { Authorization: `Bearer ${accessToken}` } : undefined;

/**
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 * @param {number} [timeout] in milliseconds
 * @returns {Promise<any>} the response; an error response is thrown, with its code as the cause
 */
async function call(method, path, body, timeout = 5000) {
  const request = { method, body: JSON.stringify(body), signal: AbortSignal.timeout(timeout) };
  const response = await fetch(`${api}/v1/${path}`, { ...request, headers });
  const answer = JSON.parse(await response.text());
  if (!response.ok) throw new Error(answer.error.message, { cause: answer.error.code });
  return answer;
}

/**
 * Waits for the lock.
 * @param {string} session
 * @returns {Promise<number>} the fencing token
 */
async function acquire(session) {
  for (;;) {
    try {
      return (await call('POST', 'lock/jobs/report', { session, wait: '60s' }, 75_000)).token;
    } catch (error) {
      if (!(error instanceof Error && error.cause === 'conflict')) throw error; // conflict means that the lock is still held
    }
  }
}

const { id } = await call('POST', 'session/jobs', { ttl: '15s' });
let done = false;
// Renew the session, or end the process before the session's 15 s can have passed.
setInterval(() => call('PUT', `session/jobs/${id}`).catch((error) => {
  if (done) return;
  console.error(`the lock may be lost: ${error}`);
  process.exit(4);
}), 3000).unref();
try {
  console.log(`locked with fencing token ${await acquire(id)}`);
  await text(process.stdin); // the work goes here, and passes the token to the protected resource
} finally {
  done = true;
  await call('DELETE', `session/jobs/${id}`); // releases the lock
}
