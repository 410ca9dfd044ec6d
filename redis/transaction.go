package redis

import (
	"bytes"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// maxQueued bounds the commands between MULTI and EXEC.
const maxQueued = 1024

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
	c.txn, c.watched = nil, nil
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
	case len(t.queue) == maxQueued || t.bytes > maxCommand:
		err = errorf("transaction too large: a transaction has at most %d commands and %d bytes", maxQueued, maxCommand)
	case c.api.IsStrong(c.keyspace):
		_, err = opsOf(args)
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
	c.txn, c.watched = nil, nil
	switch {
	case t.broken:
		c.out.fail("EXECABORT", "Transaction discarded because of previous errors.")
	case c.api.IsStrong(c.keyspace):
		if err := c.execStrong(t, watched); err != nil {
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
	k := c.server.lookup(args[0]).keys
	if k.first == 0 {
		return 0
	}
	last := k.last
	if last < 0 {
		last += len(args)
	}
	for i := k.first; i <= last; i += k.step {
		p |= c.server.locks.stripe(string(args[i]))
	}
	return p
}

// watch implements WATCH key ..., which makes EXEC do nothing if one of the keys has
// changed.
func watch(c *conn, args [][]byte) {
	if !c.api.IsStrong(c.keyspace) {
		c.replyErr(c.needsStrong("WATCH"))
		return
	}
	for _, name := range args[1:] {
		key := string(name)
		e, err := c.get(key)
		if err != nil && !isAbsent(err) {
			c.replyErr(err)
			return
		}
		if len(c.watched) == maxQueued {
			c.replyErr(errorf("too many watched keys: a transaction watches at most %d keys", maxQueued))
			return
		}
		is := client.Compare{Key: key, Target: client.TargetMod, Relation: client.Equal, Number: e.Version.Seq}
		if err != nil {
			is = client.Compare{Key: key, Target: client.TargetVersion, Relation: client.Equal}
		}
		c.watched = append(c.watched, is)
	}
	c.out.ok()
}

func unwatch(c *conn, _ [][]byte) {
	c.watched = nil
	c.out.ok()
}

// opsOf converts a command to operations of a strong keyspace's transaction.
func opsOf(args [][]byte) (ops []client.TxnOp, err error) {
	name := strings.ToLower(string(args[0]))
	keys := args[1:]
	switch {
	case name == "get", name == "mget", name == "exists":
		for _, key := range keys {
			ops = append(ops, client.TxnOp{Get: &client.TxnGet{Key: string(key), KeysOnly: name == "exists"}})
		}
	case name == "del", name == "unlink":
		for _, key := range keys {
			ops = append(ops, client.TxnOp{Delete: &client.TxnDelete{Key: string(key)}})
		}
	case name == "set" && len(args) == 3, name == "mset" && len(keys)%2 == 0:
		for i := 0; i < len(keys); i += 2 {
			ops = append(ops, client.TxnOp{Put: &client.TxnPut{Key: string(keys[i]), Value: keys[i+1]}})
		}
	default:
		return nil, errorf("between MULTI and EXEC, a strong keyspace supports only GET, MGET, EXISTS, DEL, MSET, and SET without options")
	}
	return ops, nil
}

// transact executes ops atomically if all compares hold.
func (c *conn) transact(compares []client.Compare, ops []client.TxnOp) (client.TxnResult, error) {
	r, err := c.call(&client.Call{Op: client.OpStrong, Strong: &client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Compares: compares, Then: ops}}})
	reply, _ := r.Document.(client.StrongReply)
	return reply.Txn, err
}

func (c *conn) execStrong(t *transaction, watched []client.Compare) error {
	var ops []client.TxnOp
	var counts []int // number of operations per command
	for _, args := range t.queue {
		of, err := opsOf(args)
		if err != nil {
			return err
		}
		ops, counts = append(ops, of...), append(counts, len(of))
	}
	done, err := c.transact(watched, ops)
	if err != nil {
		return err
	}
	if !done.Succeeded {
		c.out.null()
		return nil
	}
	c.out.array(len(t.queue))
	for i, args := range t.queue {
		c.replyTxnCommand(strings.ToLower(string(args[0])), done.Results[:counts[i]])
		done.Results = done.Results[counts[i]:]
	}
	return nil
}

// replyTxnCommand writes the reply of one command in a strong transaction.
func (c *conn) replyTxnCommand(name string, results []client.TxnOpResult) {
	switch name {
	case "set", "mset":
		c.out.ok()
		return
	case "mget":
		c.out.array(len(results))
	}
	n := 0
	for _, r := range results {
		n += int(r.Deleted) + len(r.Entries)
		switch {
		case name != "get" && name != "mget":
		case len(r.Entries) > 0:
			c.out.bulk(r.Entries[0].Value)
		default:
			c.out.null()
		}
	}
	if name != "get" && name != "mget" {
		c.out.integer(int64(n))
	}
}
