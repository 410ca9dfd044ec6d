// Exercises the npm package consul. It writes at the first host and reads at the second, and fails on an unexpected response.
'use strict';
const assert = require('node:assert/strict');
const { on } = require('node:events');
const Consul = require('consul');

const [writer, reader] = process.argv.slice(2).map((host) => new Consul({ host }));

/**
 * Follows a blocking query at the reader until its result satisfies done.
 * @param {Function} method
 * @param {object} options
 * @param {(result: any) => boolean} done
 * @returns {Promise<void>}
 */
async function watchUntil(method, options, done) {
  const watch = reader.watch({ method, options });
  for await (const [result] of on(watch, 'change')) {
    if (done(result)) break;
  }
  watch.end();
}

async function keys() {
  assert.equal(await reader.kv.get('npm/a'), undefined);
  const changed = watchUntil(reader.kv.get, { key: 'npm/a' }, (entry) => entry?.Value === 'one');
  assert.equal(await writer.kv.set({ key: 'npm/a', value: 'one', flags: 3 }), true);
  await changed;
  const entry = await reader.kv.get('npm/a');
  assert.equal(entry.Flags, 3);
  assert.equal(await writer.kv.set({ key: 'npm/a', value: 'two', cas: entry.ModifyIndex }), true);
  assert.ok(!(await writer.kv.set({ key: 'npm/a', value: 'three', cas: entry.ModifyIndex })));
  await writer.kv.set('npm/dir/b c', 'four');
  assert.deepEqual(await reader.kv.keys({ key: 'npm/' }), ['npm/a', 'npm/dir/b c']);
  assert.equal((await reader.kv.get({ key: 'npm/', recurse: true })).length, 2);
  await writer.kv.del({ key: 'npm/', recurse: true });
  assert.equal(await reader.kv.get('npm/a'), undefined);
}

async function sessions() {
  const { ID } = await writer.session.create({ name: 'npm', ttl: '60s', lockdelay: '1ms' });
  assert.equal(await writer.kv.set({ key: 'npm/lock', value: 'held', acquire: ID }), true);
  assert.equal((await reader.session.get(ID)).Name, 'npm');
  assert.equal((await reader.session.renew(ID))[0].TTL, '60s');
  await reader.session.destroy(ID);
  const released = await reader.kv.get('npm/lock');
  assert.deepEqual([released.Value, released.Session], ['held', undefined]);
}

async function services() {
  const passing = { service: 'npm-web', passing: true };
  await writer.agent.service.register({ name: 'npm-web', port: 80, tags: ['v1'], check: { ttl: '60s' } });
  assert.equal((await writer.agent.check.list())['service:npm-web'].Status, 'critical');
  await writer.agent.check.pass('service:npm-web');
  await watchUntil(reader.health.service, passing, (entries) => entries.length === 1);
  assert.equal((await reader.catalog.service.nodes('npm-web'))[0].ServicePort, 80);
  await writer.agent.service.deregister('npm-web');
  await watchUntil(reader.health.service, passing, (entries) => entries.length === 0);
  assert.match(await reader.status.leader(), /:\d+$/);
}

Promise.all([keys().then(sessions), services()]).catch((err) => {
  console.error(err);
  process.exit(1);
});
