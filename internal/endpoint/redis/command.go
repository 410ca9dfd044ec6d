package redis

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/op"
)

// A command is an entry in the table of supported Redis commands.
type command struct {
	name  string  // in lower case
	arity int     // number of arguments, including the name; -N means at least N
	keys  keySpec // which arguments are keys
	write bool
	scans bool // reads keys that its arguments do not name
	// These two fields apply between MULTI and EXEC. There, notInMulti forbids the
	// command, and immediate executes it at once instead of queuing it.
	notInMulti, immediate bool
	whileSubscribed       bool                         // allowed while a RESP2 client has subscriptions
	do                    func(c *conn, args [][]byte) // args[0] is the command name
	strong                func(c *conn, args [][]byte) // if set, replaces do in a strong keyspace

	calls, failures atomic.Uint64
}

// A keySpec locates the keys among a command's arguments, as COMMAND reports them. The
// keys are at the indexes first, first+step, and so on, up to last. If last is
// negative, it counts from the end.
type keySpec struct{ first, last, step int }

var (
	oneKey  = keySpec{1, 1, 1}
	allKeys = keySpec{1, -1, 1}
	pairs   = keySpec{1, -1, 2}
)

// of returns the keys among a command's arguments.
func (k keySpec) of(args [][]byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		last := min(k.last, len(args)-1)
		if last < 0 {
			last += len(args)
		}
		for i := k.first; i > 0 && i <= last && yield(args[i]); i += k.step {
		}
	}
}

// usesData reports whether the command reads or writes the selected database.
func (cmd *command) usesData() bool {
	return cmd.write || cmd.scans || cmd.keys.first > 0 || cmd.strong != nil
}

// maxCommandName is the maximum length of a command name.
const maxCommandName = 20

// lookup returns the command with the given name, ignoring case, or nil.
func (s *Server) lookup(name []byte) *command {
	var lower [maxCommandName]byte
	if len(name) > len(lower) {
		return nil
	}
	for i, b := range name {
		if b >= 'A' && b <= 'Z' {
			b += 'a' - 'A'
		}
		lower[i] = b
	}
	return s.commands[string(lower[:len(name)])]
}

// dispatch executes a command that the client has just sent.
func (c *conn) dispatch(args [][]byte) {
	if c.replies == repliesOn {
		c.do(args)
	} else {
		c.doWithoutReply(args)
	}
	if c.tracking != nil && c.txn == nil && !bytes.EqualFold(args[0], []byte("client")) {
		c.tracking.exception = false
	}
}

// do executes one command and buffers its reply.
func (c *conn) do(args [][]byte) {
	cmd := c.server.lookup(args[0])
	if cmd == nil || cmd != c.server.set || len(args) < 3 || c.txn != nil || len(c.subs.all) > 0 {
		c.flushSets() // pending SETs must be answered first
	}
	if cmd == nil {
		c.unknown(args)
		return
	}
	cmd.calls.Add(1)
	c.out.failed = false
	deferred := c.deferredSets
	switch {
	case cmd.arity >= 0 && len(args) != cmd.arity, len(args) < -cmd.arity:
		c.replyErr(rediscmd.ArityError(cmd.name))
		if c.txn != nil {
			c.txn.broken = true
		}
	case c.txn != nil && !cmd.immediate:
		c.enqueue(cmd, args)
		if !c.out.failed {
			return // EXEC reports a queued command to tracing when it runs it
		}
	case len(c.subs.all) > 0 && !c.out.v3 && !cmd.whileSubscribed:
		c.out.fail("ERR", fmt.Sprintf("Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context", cmd.name))
	default:
		c.execute(cmd, args)
	}
	if c.out.failed {
		cmd.failures.Add(1)
	}
	if cmd != c.server.set || c.deferredSets == deferred { // skip a SET that was just batched: replyToSet reports it to tracing once the batch is applied
		c.report(cmd, c.out.failed)
	}
}

// execute runs a valid command in the selected database.
func (c *conn) execute(cmd *command, args [][]byte) {
	if err := c.prepare(cmd, args); err != nil {
		c.flushSets()
		c.replyErr(err)
		return
	}
	if cmd == c.server.get && !c.declared && c.replyFromMemory(args[1]) {
		return
	}
	if cmd.strong != nil && c.strong() {
		c.flushSets() // in case the keyspace has only just become strong
		cmd.strong(c, args)
	} else {
		cmd.do(c, args)
		c.flushDue = c.flushDue || cmd.write // even if it changed nothing, because of another client's write
	}
	if c.tracking != nil {
		c.invalidateWritten(cmd, args)
	}
}

// replyFromMemory is the fast path of GET, which needs no lookup of the keyspace's mode: a
// read succeeds without blocking only in a local replica of an eventual keyspace. It reports
// whether it has replied.
func (c *conn) replyFromMemory(key []byte) bool {
	c.getCall.Op, c.getCall.Keyspace, c.getCall.Key = client.OpGet, c.keyspace, string(key)
	r, err := c.api.Call(op.NonBlocking, &c.getCall)
	if err != nil && (err == op.ErrWouldBlock || errors.Is(err, client.ErrWrongType)) { // a key of another type may be a counter
		return false
	}
	c.replyValue(r.Entry.Value, err)
	return true
}

// prepare does the checks and the bookkeeping that precede a command in either mode.
func (c *conn) prepare(cmd *command, args [][]byte) error {
	if c.outage.rejects(c.keyspace) && cmd.usesData() {
		return errBehindNoQuorum
	}
	if c.declared && cmd.usesData() {
		if err := c.checkMode(); err != nil {
			return err
		}
	}
	if cmd.write {
		c.written.keyspace, c.written.key = c.keyspace, c.written.key[:0]
		if cmd.keys.first > 0 {
			key := args[cmd.keys.first]
			c.written.key = append(c.written.key, key[:min(len(key), client.MaxKey)]...)
		}
	}
	if c.tracking != nil {
		return c.track(cmd, args)
	}
	return nil
}

// unknown replies to an unsupported command. If the command looks like an HTTP request,
// the connection is closed, because a web page could make a browser send such a
// request.
func (c *conn) unknown(args [][]byte) {
	name := strings.ToLower(string(args[0]))
	if name == "post" || name == "host:" {
		c.quit = true
		return
	}
	if c.txn != nil {
		c.txn.broken = true
	}
	if why, known := unsupported[name]; known {
		c.replyErr(errorf("%s is not served: %s", strings.ToUpper(name), why))
		return
	}
	c.replyErr(errorf("unknown command %.128q: see meshkv's docs/redis/commands.md for the supported commands", name))
}

// sorted returns all commands, sorted by name.
func (s *Server) sorted() []*command {
	all := make([]*command, 0, len(s.commands))
	for _, name := range slices.Sorted(maps.Keys(s.commands)) {
		all = append(all, s.commands[name])
	}
	return all
}
