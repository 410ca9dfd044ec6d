// Keeps the key workers/node for as long as this process lives.
import { stream } from './stream.js';

const body = JSON.stringify({ keyspace: 'workers', key: 'node', value: 'up' });

for await (const event of stream('hold', { method: 'POST', body })) {
  if (event.type === 'held') console.log('held');
}
