// Serves the npm libraries under test over HTTP, on the port given as the argument. See bridge_test.go.
'use strict';
const { findPackageJSON } = require('node:module');
const path = require('node:path');
const express = require('express');
const { rateLimit } = require('express-rate-limit');
const session = require('express-session');
const { Redis } = require('ioredis');
const { RedisStore: LimitStore } = require('rate-limit-redis');
const { RateLimiterRedis } = require('rate-limiter-flexible');
const { createClient } = require('redis');
const { Mutex } = require('redis-semaphore');
const Redlock = require('redlock');

// connect-redis can only be loaded with `import`, which ignores NODE_PATH.
const connectRedis = findPackageJSON('connect-redis', require.resolve('express'));
const { RedisStore: SessionStore } = require(path.join(path.dirname(connectRedis), require(connectRedis).exports['.'].import));

/** @typedef {{extend: () => Promise<unknown>, release: () => Promise<unknown>}} Lock */
/** @typedef {Record<string, string>} Query */

/** @type {Map<string, any>} */
const instances = new Map();

/**
 * Returns the object with the given name, which is created on first use.
 * @template T
 * @param {string[]} name
 * @param {() => T} create
 * @returns {T}
 */
function shared(name, create) {
  const key = name.join(' ');
  if (!instances.has(key)) instances.set(key, create());
  return instances.get(key);
}

// Both clients report each failed attempt to reconnect to a killed agent as an event.
const ignore = () => {};

/** @param {Query} query */
const ioredis = ({ url, client }) => shared(['ioredis', url, client], () => new Redis(url, { maxRetriesPerRequest: 0 }).on('error', ignore));

/** @param {Query} query */
function nodeRedis({ url, client }) {
  const template = shared(['template', url], () => createClient({ url })); // far slower than duplicate
  return shared(['redis', url, client], () => template.duplicate().on('error', ignore).connect());
}

/** @type {Record<string, (query: Query) => Promise<Lock | undefined>>} */
const lockers = {
  async redlock(query) {
    /** @type {Error | undefined} */
    let failure; // redlock reports a failed command as a held lock, and emits the cause
    const redlock = new Redlock([ioredis(query)], { retryCount: 0 }).on('clientError', (/** @type {Error} */ err) => (failure = err));
    try {
      const lock = await redlock.lock(query.key, Number(query.ms));
      return { extend: () => lock.extend(Number(query.ms)), release: () => lock.unlock() };
    } catch (err) {
      if (failure || !(err instanceof Redlock.LockError)) throw failure ?? err;
      return undefined;
    }
  },

  async 'redis-semaphore'(query) {
    const options = { lockTimeout: Number(query.ms), acquireAttemptsLimit: 1, refreshInterval: 0 };
    const mutex = new Mutex(ioredis(query), query.key, options);
    if (!(await mutex.tryAcquire())) return undefined;
    // Acquiring a lock that is already held under the same identifier refreshes it.
    const extend = () => new Mutex(ioredis(query), query.key, { ...options, identifier: mutex.identifier, acquiredExternally: true }).acquire();
    return { extend, release: () => mutex.release() };
  },
};

/** @type {Record<string, (query: Query) => Promise<import('express').RequestHandler>>} */
const limiters = {
  async 'rate-limiter-flexible'(query) {
    const limiter = new RateLimiterRedis({ storeClient: ioredis(query), points: Number(query.limit), duration: 3600 });
    return (_req, res, next) => limiter.consume(query.key).then(() => next(), (err) => (err instanceof Error ? next(err) : res.send('limited')));
  },

  async 'rate-limit-redis'(query) {
    const client = await nodeRedis(query);
    const store = new LimitStore({ sendCommand: (...args) => client.sendCommand(args) });
    // The validations object to creating a limiter while a request is being handled.
    return rateLimit({ store, windowMs: 3600_000, limit: Number(query.limit), keyGenerator: () => query.key, statusCode: 200, message: 'limited', validate: false });
  },
};

/** @param {import('express').Request} req */
const queryOf = (req) => /** @type {Query} */ (req.query);

/** @type {Lock[]} */
const locks = [];
const app = express();

app.get('/ready', (_req, res) => res.send('ready'));

app.get('/lock', async (req, res) => {
  const lock = await lockers[queryOf(req).library](queryOf(req));
  res.send(lock ? String(locks.push(lock) - 1) : 'held');
});
app.get('/extend', (req, res) => locks[Number(req.query.id)].extend().then(() => res.send('extended')));
app.get('/release', (req, res) => locks[Number(req.query.id)].release().then(() => res.send('released')));

app.get('/hit', async (req, res, next) => {
  const query = queryOf(req);
  const limiter = await shared([query.library, query.url, query.client], () => limiters[query.library](query));
  limiter(req, res, (err) => (err ? next(err) : res.send('allowed')));
});

app.use('/session', async (req, res, next) => {
  const client = await nodeRedis(queryOf(req));
  const create = () => session({ store: new SessionStore({ client }), secret: 'test', resave: false, saveUninitialized: false, cookie: { maxAge: 3600_000 } });
  shared(['session', queryOf(req).url], create)(req, res, next);
});
app.get('/session/login', (req, res) => {
  Object.assign(req.session, { user: 'user' });
  res.end();
});
app.get('/session/whoami', (req, res) => res.send('user' in req.session ? 'user' : 'anonymous'));
app.get('/session/logout', (req, res, next) => req.session.destroy((err) => (err ? next(err) : res.send('bye'))));

app.listen(Number(process.argv[2]), '127.0.0.1');
