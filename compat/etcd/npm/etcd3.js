// Exercises every feature of the etcd3 client against the endpoints given as arguments, and fails on an unexpected response.
'use strict';
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { Etcd3, EtcdLeaseInvalidError, EtcdLockFailedError } = require('etcd3');

const hosts = process.argv.slice(2).map((at) => `http://${at}`);
const all = new Etcd3({ hosts });
const c = all.namespace('npm/');

const scenarios = {
  async keys() {
    await c.put('a').value('one');
    assert.equal(await c.get('a').string(), 'one');
    assert.equal(await c.get('absent').string(), null);
    await c.put('b').value(Buffer.from([0, 255]));
    assert.deepEqual(await c.get('b').buffer(), Buffer.from([0, 255]));
    assert.deepEqual(await c.getAll().sort('Key', 'Descend').keys(), ['b', 'a']);
    assert.equal(await c.getAll().prefix('a').count(), 1);
    const before = (await c.put('a').value('two').getPrevious()).value.toString();
    assert.equal(before, 'one');
    assert.equal((await c.delete().all()).deleted, '2');
  },

  async transactions() {
    await c.put('n').value(1);
    const change = (from, to) => c.if('n', 'Value', '==', from).then(c.put('n').value(to)).else(c.get('n')).commit();
    assert.equal((await change(1, 2)).succeeded, true);
    const refused = await change(1, 3);
    assert.equal(refused.succeeded, false);
    assert.equal(refused.responses[0].response_range.kvs[0].value.toString(), '2');
    const add = () => c.stm({ retries: 50 }).transact(async (tx) => tx.put('n').value(1 + (await tx.get('n').number())));
    await Promise.all(Array.from({ length: 5 }, add));
    assert.equal(await c.get('n').number(), 7);
  },

  async leases() {
    const lease = c.lease(10);
    await lease.put('leased').value('x');
    await lease.keepaliveOnce();
    assert.equal(await c.get('leased').string(), 'x');
    await lease.revoke();
    assert.equal(await c.get('leased').string(), null);
    await assert.rejects(lease.put('leased').value('x').exec(), EtcdLeaseInvalidError);
  },

  async watches() {
    const first = await c.put('watched/0').value('before');
    const seen = [];
    const watcher = await c.watch().prefix('watched/').withPreviousKV().startRevision(first.header.revision).create();
    const ended = new Promise((resolve) => {
      watcher.on('put', (kv) => seen.push(`${kv.key}=${kv.value}`));
      watcher.on('delete', (kv, previous) => resolve(seen.push(`${kv.key} was ${previous.value}`)));
    });
    await c.put('watched/1').value('x');
    await c.delete().key('watched/1');
    await ended;
    await watcher.cancel();
    assert.deepEqual(seen, ['watched/0=before', 'watched/1=x', 'watched/1 was x']);
  },

  async locks() {
    let inside = 0;
    const turn = async () => {
      for (;;) {
        try {
          return await c.lock('door').ttl(10).do(async () => {
            assert.equal(++inside, 1);
            await c.get('a');
            inside--;
          });
        } catch (err) {
          if (!(err instanceof EtcdLockFailedError)) throw err;
        }
      }
    };
    await Promise.all([turn(), turn(), turn()]);
  },

  async elections() {
    const office = c.election('office', 10);
    const ada = await office.campaign('ada').wait();
    const observer = await office.observe();
    assert.equal(observer.leader(), 'ada');
    const next = office.campaign('grace');
    const changed = once(observer, 'change');
    await ada.resign();
    await next.wait();
    await changed;
    assert.equal(await office.leader(), 'grace');
    await observer.cancel();
    await next.resign();
  },

  async cluster() {
    assert.equal((await all.cluster.memberList({})).members.length, hosts.length);
    assert.match((await all.maintenance.status()).version, /^3\./);
  },
};

(async () => {
  for (const [name, run] of Object.entries(scenarios)) {
    await run().catch((err) => {
      console.log(`${name}: ${err.stack}`);
      process.exitCode = 1;
    });
  }
  await c.delete().all();
  all.close();
})();
