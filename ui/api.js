// Client for the HTTP API of the node that serves the web UI.

const root = new URL('../v1/', document.baseURI)

/** The header that carries the sign-in secret. It is also the secret's key in localStorage which, unlike a cookie, other ports of the host cannot read. */
const secretHeader = 'Meshkv-Page'
let secret = '' // the only copy if localStorage is unavailable

/** @param {string} accept @returns {Record<string, string>} */
function headers(accept) {
  try {
    secret = localStorage.getItem(secretHeader) ?? secret
  } catch { /* Storage is disabled; use the copy in memory. */ }
  return { Accept: accept, ...secret ? { [secretHeader]: secret } : {} }
}

/** @param {string} value */
function saveSecret(value) {
  secret = value
  try {
    localStorage.setItem(secretHeader, value)
  } catch { /* Storage is disabled, so the sign-in lasts until the tab is closed. */ }
}

/** An error that the node has reported. */
export class APIError extends Error {
  /** @param {number} status HTTP status, or 0 if there is none, as for an error inside a stream @param {string} code @param {string} message */
  constructor(status, code, message) {
    super(message)
    this.status = status
    this.code = code
  }
}

/** @param {Response} response */
async function errorOf(response) {
  const body = await response.json().catch(() => ({}))
  return new APIError(response.status, body.error?.code ?? '', body.error?.message ?? `the node returned HTTP status ${response.status}`)
}

/**
 * Sends a request and returns its JSON response. Throws an APIError, or a TypeError or TimeoutError if there is no response.
 * @param {string} path relative to /v1/ @param {{method?: string, body?: BodyInit, seconds?: number, signal?: AbortSignal}} [options]
 */
export async function request(path, { method = 'GET', body, seconds = 5, signal } = {}) {
  const timeout = AbortSignal.timeout(seconds * 1000)
  const response = await fetch(new URL(path, root), {
    method, body, headers: headers('application/json'), cache: 'no-store', signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
  })
  if (!response.ok) throw await errorOf(response)
  const newSecret = response.headers.get(secretHeader)
  if (newSecret) saveSecret(newSecret)
  return response.json()
}

/**
 * Browsers open at most six connections to a host. In a partition, requests that the node relays to other members occupy a
 * connection until they time out, so they may use only some. The others keep the node's own status and the services current.
 */
let freeRelays = 3
const relayTimeoutSeconds = 3
/** The relayed requests that wait for a connection. Each poll has at most one request per member or keyspace. @type {(() => void)[]} */
const waitingRelays = []

/**
 * Like request, for a GET that the node passes to another member. The request is not sent to a member that is known to be unreachable.
 * @param {string} path relative to /v1/ @param {() => boolean} isReachable is called once a connection is free
 */
export async function relay(path, isReachable) {
  if (freeRelays) freeRelays--
  else await new Promise((resolve) => waitingRelays.push(() => resolve(null)))
  try {
    if (!isReachable()) throw new APIError(0, 'unavailable', 'it is not responding')
    return await request(path, { seconds: relayTimeoutSeconds })
  } finally {
    const next = waitingRelays.shift()
    if (next) next()
    else freeRelays++
  }
}

/**
 * Yields the objects of an NDJSON response as they arrive. Throws an APIError if the stream reports an error.
 * @param {string} path relative to /v1/ @param {AbortSignal} [signal]
 */
export async function* stream(path, signal) {
  const response = await fetch(new URL(path, root), { signal, cache: 'no-store', headers: headers('application/x-ndjson') })
  if (!response.ok || !response.body) throw await errorOf(response)
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  let partial = ''
  try {
    for (;;) {
      const { value, done } = await reader.read()
      if (done) return
      const lines = (partial + value).split('\n')
      partial = lines.pop() ?? ''
      for (const line of lines.filter(Boolean)) {
        const item = JSON.parse(line)
        if (item.error) throw new APIError(0, item.error.code, item.error.message)
        yield item
      }
    }
  } finally {
    reader.cancel().catch(() => {})
  }
}

/** Percent-encodes path segments and joins them. @param {string[]} segments */
export const path = (...segments) => segments.map(encodeURIComponent).join('/')

/** Describes a failed request to the user. @param {unknown} err */
export const messageOf = (err) => err instanceof APIError ? err.message
  : err instanceof DOMException && err.name === 'TimeoutError' ? 'the request to the node timed out' : 'the node is unreachable'
