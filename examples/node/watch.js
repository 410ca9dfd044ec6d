// Keeps a copy of the keyspace "config", and prints it after each change.
import { stream } from './stream.js';

/** @type {Map<string, string>} */
const keys = new Map();
let synced = false;

for await (const { type, entry: { key, value = '' } = {} } of stream('watch/config')) {
  if (type === 'put' && key) keys.set(key, Buffer.from(value, 'base64').toString());
  else if (type === 'delete' && key) keys.delete(key);
  else if (type === 'synced') synced = true;
  else if (type === 'resync') { // a new snapshot follows
    keys.clear();
    synced = false;
  } else continue;
  if (synced) console.log(JSON.stringify(Object.fromEntries(keys)));
}
