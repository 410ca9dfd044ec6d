package redis

import (
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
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
func flushdb(c *conn, args [][]byte) {
	err := rediscmd.CheckFlushMode(args[1:])
	if err == nil {
		err = c.flushEventual()
	}
	c.replyOK(err)
}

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
