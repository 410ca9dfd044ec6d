package redis

import (
	"bytes"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

const (
	// maxQueued and maxQueuedBytes bound the commands between MULTI and EXEC.
	maxQueued      = program.MaxSteps
	maxQueuedBytes = 16 << 20
	// maxWatched bounds the keys that a connection watches.
	maxWatched = 1024
)

// A transaction holds the commands queued since MULTI. In an eventual keyspace, EXEC
// runs them one by one while it locks their keys against other clients of this server.
// In a strong keyspace, it runs them as one atomic transaction.
type transaction struct {
	queue  [][][]byte
	bytes  int
	broken bool // a command was rejected, so EXEC fails
}

func multi(c *conn, _ [][]byte) {
	if c.txn != nil {
		c.out.fail("ERR", "MULTI calls can not be nested")
		return
	}
	if err := c.api.RequireAnyPermission(); err != nil { // do not buffer commands for unauthenticated clients
		c.replyErr(err)
		return
	}
	c.txn = &transaction{}
	c.out.ok()
}

func discard(c *conn, _ [][]byte) {
	if c.txn == nil {
		c.out.fail("ERR", "DISCARD without MULTI")
		return
	}
	c.txn, c.watched = nil, watchList{}
	c.out.ok()
}

// enqueue queues a command for EXEC.
func (c *conn) enqueue(cmd *command, args [][]byte) {
	t := c.txn
	for _, a := range args {
		t.bytes += 32 + len(a)
	}
	err := error(nil)
	switch {
	case cmd.notInMulti:
		err = errorf("Command not allowed inside a transaction")
	case len(t.queue) == maxQueued || t.bytes > maxQueuedBytes:
		err = errorf("transaction too large: a transaction has at most %d commands and %d bytes", maxQueued, maxQueuedBytes)
	case c.strong():
		err = checkInStrongMulti(cmd)
	}
	if err != nil {
		t.broken = true
		c.replyErr(err)
		return
	}
	own := make([][]byte, len(args))
	for i := range args {
		own[i] = bytes.Clone(args[i])
	}
	t.queue = append(t.queue, own)
	c.out.status("QUEUED")
}

func exec(c *conn, _ [][]byte) {
	t, watched := c.txn, c.watched
	if t == nil {
		c.out.fail("ERR", "EXEC without MULTI")
		return
	}
	c.txn, c.watched = nil, watchList{}
	switch {
	case t.broken:
		c.out.fail("EXECABORT", "Transaction discarded because of previous errors.")
	case c.strong():
		if err := c.execStrong(t.queue, watched); err != nil {
			c.replyErr(err)
		}
	default:
		var p stripeSet
		for _, args := range t.queue {
			p |= c.stripesOf(args)
		}
		c.server.locks.lock(p)
		defer c.server.locks.unlock(p)
		c.held = p
		defer func() { c.held = 0 }()
		c.out.array(len(t.queue))
		for _, args := range t.queue {
			if len(c.out.b) > maxCollected {
				c.flushSets()
				c.replyErr(errLongReply)
				continue
			}
			c.do(args)
		}
		c.flushSets()
	}
}

// stripesOf returns the lock stripes of a command's keys.
func (c *conn) stripesOf(args [][]byte) (p stripeSet) {
	for key := range c.server.lookup(args[0]).keys.of(args) {
		p |= c.server.locks.stripe(string(key))
	}
	return p
}

// A watchList holds the conditions under which EXEC runs, one per watched key.
type watchList struct {
	guards   []program.Guard
	compares []client.Compare // replace guards until the cluster is upgraded
}

// watch implements WATCH key ..., which makes EXEC do nothing if one of the keys has
// changed.
func watch(c *conn, args [][]byte) {
	if len(c.watched.guards)+len(args)-1 > maxWatched {
		c.replyErr(errorf("too many watched keys: a transaction watches at most %d keys", maxWatched))
		return
	}
	for _, name := range args[1:] {
		key := string(name)
		read, err := c.transact(nil, client.TxnOp{Get: &client.TxnGet{Key: key}})
		if err != nil {
			c.replyErr(err)
			return
		}
		c.watched.guards = append(c.watched.guards, program.Guard{Key: key, Since: read.Revision})
		c.watched.compares = append(c.watched.compares, unchanged(key, read.Results[0].Entries))
	}
	c.out.ok()
}

func unwatch(c *conn, _ [][]byte) {
	c.watched = watchList{}
	c.out.ok()
}
