package redis

import (
	"errors"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

func typeOf(c *conn, args [][]byte) {
	t, found, err := c.typeOf(string(args[1]))
	switch {
	case err != nil:
		c.replyErr(err)
	case !found:
		c.out.status("none")
	default:
		c.out.status(redisType(t))
	}
}

func exists(c *conn, args [][]byte) {
	n := 0
	for _, key := range args[1:] {
		found, err := c.exists(string(key))
		if err != nil {
			c.replyErr(err)
			return
		}
		n += b2i(found)
	}
	c.out.integer(int64(n))
}

// del implements DEL and UNLINK. It deletes each key separately.
func del(c *conn, args [][]byte) {
	n := 0
	for _, name := range args[1:] {
		key := string(name)
		p := c.server.locks.stripe(key)
		c.share(p)
		found, err := c.remove(key)
		c.unshare(p)
		if err != nil {
			c.replyErr(err)
			return
		}
		n += b2i(found)
	}
	c.out.integer(int64(n))
}

// expiry returns when key expires. meshkv stores an expiry per element of a set or
// hash, not per key. For those types, expiry returns the first element's expiry,
// because Redis commands give all elements of a key the same expiry.
func (c *conn) expiry(key string) (expires time.Time, t client.Type, found bool, err error) {
	e, err := c.get(key)
	switch {
	case errors.Is(err, client.ErrNotFound):
		return expires, "", false, nil
	case !errors.Is(err, client.ErrWrongType):
		return e.Expires, client.TypeRegister, err == nil, err
	}
	t, found, err = c.typeOf(key)
	if err == nil && (t == client.TypeSet || t == client.TypeMap) {
		expires, err = c.expiryOf(key, t)
	}
	return expires, t, found, err
}

// expiryOf returns when the first element of a set or map expires.
func (c *conn) expiryOf(key string, t client.Type) (expires time.Time, err error) {
	err = c.elements(key, t, client.ElementsOptions{Limit: 1}, func(e *client.Element) error {
		expires = e.Expires
		return nil
	})
	return expires, err
}

// ttl returns the handler of TTL and PTTL. If the argument at is true, it returns the
// handler of EXPIRETIME and PEXPIRETIME instead.
func ttl(unit time.Duration, at bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		expires, _, found, err := c.expiry(string(args[1]))
		switch {
		case err != nil:
			c.replyErr(err)
		case !found:
			c.out.integer(-2)
		case expires.IsZero():
			c.out.integer(-1)
		case at:
			c.out.integer(expires.UnixMilli() / unit.Milliseconds())
		default:
			c.out.integer(int64((remainingTTL(expires) + unit/2) / unit))
		}
	}
}

// expire returns the handler of EXPIRE and PEXPIRE. If the argument at is true, it
// returns the handler of EXPIREAT and PEXPIREAT instead.
func expire(unit time.Duration, at bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		name := strings.ToLower(string(args[0]))
		n, ok := parseInteger(args[2])
		if !ok {
			c.out.fail("ERR", textNoInteger)
			return
		}
		var l expiryOption
		err := l.set(n, unit, at, name)
		if len(args) > 3 && err == nil {
			err = errorf("%s does not support %s, because a single node cannot evaluate that condition for the whole cluster. Omit the option", strings.ToUpper(name), strings.ToUpper(string(args[3])))
		}
		var done bool
		if err == nil {
			done, err = c.expire(string(args[1]), l, false)
		}
		c.replyBool(done, err)
	}
}

func persist(c *conn, args [][]byte) {
	done, err := c.expire(string(args[1]), expiryOption{}, true)
	c.replyBool(done, err)
}

// expire rewrites key with a new expiry. If the argument persist is true, it removes
// the expiry instead, and writes only if the key had an expiry.
func (c *conn) expire(key string, l expiryOption, persist bool) (done bool, err error) {
	err = c.lock(c.server.locks.stripe(key), func() error {
		expires, t, found, err := c.expiry(key)
		if done = found && !(persist && expires.IsZero()); !done || err != nil {
			return err
		}
		switch {
		case l.past:
			_, err = c.remove(key)
			return err
		case t == client.TypeRegister:
			e, err := c.get(key)
			if err != nil {
				return err
			}
			return c.put(key, e.Value, l.ttl)
		case t == client.TypeCounter:
			e, err := c.getString(key)
			if err != nil {
				return err
			}
			return c.putNumber(key, e.Value, l.ttl)
		case t == client.TypeSet, t == client.TypeMap:
			return c.rewriteElements(key, t, l.ttl)
		}
		return errorf("a %s does not expire in an eventual keyspace: delete it with DEL instead", t)
	})
	return done && err == nil, err
}

// rewriteElements rewrites all elements of a set or map with a new TTL.
func (c *conn) rewriteElements(key string, t client.Type, ttl time.Duration) error {
	b := updateBatcher{conn: c}
	err := c.elements(key, t, client.ElementsOptions{}, func(e *client.Element) error {
		step := client.Change{Verb: client.VerbSetAdd, Key: key, Path: e.Path, TTL: ttl}
		if t == client.TypeMap {
			step.Verb, step.Value = client.VerbMapPut, e.Value
		}
		return b.add(step)
	})
	if err != nil {
		return err
	}
	return b.flush()
}

// An updateBatcher applies changes in as few updates as their size allows.
type updateBatcher struct {
	conn  *conn
	steps []client.Change
	bytes int
}

func (b *updateBatcher) add(step client.Change) error {
	size := 64 + len(step.Key) + len(step.Value)
	for _, p := range step.Path {
		size += len(p) + 1
	}
	if len(b.steps) == maxBatchChanges || b.bytes+size > maxBatchBytes && len(b.steps) > 0 {
		if err := b.flush(); err != nil {
			return err
		}
	}
	b.steps, b.bytes = append(b.steps, step), b.bytes+size
	return nil
}

func (b *updateBatcher) flush() error {
	steps := b.steps
	b.steps, b.bytes = b.steps[:0], 0
	if len(steps) == 0 {
		return nil
	}
	return b.conn.update(steps...)
}

// flushdb implements FLUSHDB. It is not atomic.
func flushdb(c *conn, _ [][]byte) { c.replyOK(c.flushEventual()) }

// flushEventual deletes all keys of the selected keyspace.
func (c *conn) flushEventual() error {
	b := updateBatcher{conn: c}
	err := c.keysUnder("", func(e *client.Entry) error {
		if e.Type != client.TypeRegister && e.Type != client.TypeCounter { // a collection may be too large to delete within an update
			_, err := c.remove(e.Key)
			return err
		}
		return b.add(client.Change{Verb: client.VerbDelete, Key: e.Key})
	})
	if err == nil {
		err = b.flush()
	}
	return err
}
