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
	err := c.keysUnder(nil, "", func(e *client.Entry) error {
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
