// Uses the client that "npm run generate" derives from docs/openapi.yaml.
import { client } from './client/client.gen.js';
import * as meshkv from './client/sdk.gen.js';

client.setConfig({ baseUrl: process.env.MESHKV_ADDR ?? 'http://127.0.0.1:7951', throwOnError: true });
const headers = { Accept: 'text/event-stream' } as const;

const path = { ks: 'config', key: 'app/greeting' };
await meshkv.putKv({ path, body: new Blob(['hello']) });
console.log('read', (await meshkv.getKv({ path, parseAs: 'text' })).data);

const session = (await meshkv.postSession({ path: { ks: 'jobs' }, body: { ttl: '15s' }, throwOnError: true })).data.id;
const lock = await meshkv.postLock({ path: { ks: 'jobs', name: 'report' }, body: { session, wait: '10s' }, throwOnError: true });
console.log('locked with fencing token', lock.data.token);
await meshkv.deleteSession({ path: { ks: 'jobs', id: session } });

// Hold a key until a watch has seen it, and then see it disappear.
const holding = new AbortController();
const hold = await meshkv.postHold({ headers, body: { keyspace: 'workers', key: 'generated', value: 'up' }, signal: holding.signal });
console.log('hold', (await hold.stream.next()).value);

const watch = await meshkv.getWatch({ headers, path: { ks: 'workers' }, query: { prefix: 'generated' } });
for await (const event of watch.stream) {
  if ('error' in event) throw new Error(event.error.message);
  console.log('watch', event.type, event.entry?.key ?? '');
  if (event.type === 'synced') holding.abort();
  if (event.type === 'delete') process.exit(0);
}
