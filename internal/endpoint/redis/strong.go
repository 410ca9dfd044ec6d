package redis

import (
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/program"
)

// runStrong executes a command in a strong keyspace, as one atomic program.
func runStrong(c *conn, args [][]byte) {
	if err := c.replyStrong(args); err != nil {
		c.replyErr(err)
	}
}

// replyStrong executes a command as a program. It writes the reply unless it returns an error.
func (c *conn) replyStrong(args [][]byte) error {
	plan, err := rediscmd.Translate(args)
	if err != nil {
		return err
	}
	out, err := c.runProgram(plan.Steps, watchList{})
	if err == nil {
		c.out.value(plan.Reply(out.Results, out.Now))
	}
	return err
}

// execStrong executes a MULTI block in a strong keyspace, as one atomic program.
func (c *conn) execStrong(queue [][][]byte, watched watchList) error {
	if c.hasScript(queue) {
		return c.execWithScripts(queue, watched)
	}
	var steps []program.Step
	plans := make([]rediscmd.Plan, len(queue)) // zero for a command that uses no keys
	for i, args := range queue {
		cmd := c.server.lookup(args[0])
		if err := checkInStrongMulti(cmd); err != nil { // the keyspace may have been created since MULTI
			return err
		}
		if !rediscmd.Supports(cmd.name) {
			continue
		}
		plan, err := rediscmd.Translate(args)
		if err != nil { // as in Redis, an invalid argument fails only its own command
			plan.Reply = func([]program.Result, int64) rediscmd.Value { return rediscmd.ErrorValue(err) }
		} else if err := c.prepare(cmd, args); err != nil {
			return err
		}
		plans[i], steps = plan, append(steps, plan.Steps...)
	}
	out, err := c.runProgram(steps, watched)
	if err != nil {
		return err
	}
	if out.Conflict {
		c.out.nullArray()
		return nil
	}
	c.replyToExec(queue, func(i int, cmd *command) {
		if plans[i].Reply == nil {
			cmd.do(c, queue[i])
			return
		}
		n := len(plans[i].Steps)
		c.out.value(plans[i].Reply(out.Results[:n], out.Now))
		out.Results = out.Results[n:]
	})
	return nil
}

// replyToExec replies to a MULTI block that has been committed. For each command in order, it
// calls reply, and then updates the metrics, the traces and the clients that track keys.
func (c *conn) replyToExec(queue [][][]byte, reply func(i int, cmd *command)) {
	c.out.array(len(queue))
	for i, args := range queue {
		cmd := c.server.lookup(args[0])
		c.out.failed = false
		reply(i, cmd)
		if c.out.failed {
			cmd.failures.Add(1)
		}
		if c.report(cmd, c.out.failed); c.tracking != nil {
			c.invalidateWritten(cmd, args)
		}
	}
	c.out.failed = false // EXEC itself has succeeded
}

// checkInStrongMulti rejects a command that cannot be part of an atomic program.
func checkInStrongMulti(cmd *command) error {
	if cmd.usesData() && !rediscmd.Supports(cmd.name) && !cmd.isEval() {
		return errorf("'%s' cannot be part of a transaction in a strong keyspace, which supports the commands on strings, keys and TTLs", cmd.name)
	}
	return nil
}

// runProgram executes steps atomically, unless a watched key has changed.
func (c *conn) runProgram(steps []program.Step, watched watchList) (program.Outcome, error) {
	p := &program.Program{Guards: watched.guards, Steps: steps}
	if len(steps) == 0 && len(watched.guards) == 0 {
		return program.Outcome{Now: nowMillis()}, nil
	}
	r, err := c.callStrong(&client.StrongCall{Kind: client.CallProgram, Program: p})
	out := r.Outcome
	if errors.Is(err, client.ErrNotUpgraded) {
		out, err = c.runBeforeUpgrade(steps, watched.compares)
	}
	if err != nil || out.Conflict {
		return out, err
	}
	if len(out.Results) != len(steps) {
		return out, fmt.Errorf("%w: got %d results for %d steps", client.ErrUnknownOutcome, len(out.Results), len(steps))
	}
	for i := range steps {
		if entries := out.Results[i].Entries; len(entries) > 0 && rediscmd.ReadsExpiry(&steps[i]) {
			if err := c.addSessionExpiry(&entries[0], out.Now); err != nil && p.Writes() {
				return out, fmt.Errorf("%w: the transaction was applied, but a TTL could not be read: %w", client.ErrUnknownOutcome, err)
			} else if err != nil {
				return out, err
			}
		}
	}
	return out, nil
}

// addSessionExpiry gives a key that is bound to a lease session the expiry of that
// session. Versions of meshkv without per-key TTLs stored every TTL this way.
func (c *conn) addSessionExpiry(e *program.Entry, now int64) error {
	if e.Session == 0 || e.Expires != 0 {
		return nil
	}
	// The session may belong to another client, so ask with the node's permissions.
	call := &client.StrongCall{Kind: client.CallSession, Session: client.SessionID(e.Session)}
	session, err := c.server.api.StrongCall(c.context(), c.keyspace, call)
	if errors.Is(err, client.ErrSessionLost) {
		err = nil // the key expired after it was read
	}
	e.Expires = now + max(session.Left, 1)
	return err
}

// callStrong executes a low-level call on the selected keyspace.
func (c *conn) callStrong(call *client.StrongCall) (client.StrongReply, error) {
	r, err := c.call(&client.Call{Op: client.OpStrong, Strong: call})
	reply, _ := r.Document.(client.StrongReply)
	return reply, err
}

// transact executes ops atomically if all compares hold.
func (c *conn) transact(compares []client.Compare, ops ...client.TxnOp) (client.TxnResult, error) {
	r, err := c.callStrong(&client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Compares: compares, Then: ops}})
	return r.Txn, err
}

// keysStrong is the strong handler of KEYS. If the keyspace is too large for one program, or
// the cluster does not support programs yet, it lists the keys in pages, which is not atomic.
func keysStrong(c *conn, args [][]byte) {
	if err := c.replyStrong(args); errors.Is(err, client.ErrTooLarge) || errors.Is(err, client.ErrNotUpgraded) {
		keysLike(c, args)
	} else if err != nil {
		c.replyErr(err)
	}
}

// dbsizeStrong is the strong handler of DBSIZE. It reads a range, which counts keys without
// visiting them, unlike a program.
func dbsizeStrong(c *conn, args [][]byte) {
	all := &client.TxnGet{End: client.PrefixEnd(""), Limit: 1, KeysOnly: true, Count: true}
	r, err := c.callStrong(&client.StrongCall{Kind: client.CallRange, Range: all})
	switch {
	case errors.Is(err, client.ErrBadRequest), err == nil && r.Txn.Results[0].Count < uint64(len(r.Txn.Results[0].Entries)):
		dbsize(c, args) // a server of version 0.1 cannot count a range
	case err != nil:
		c.replyErr(err)
	default:
		c.out.integer(int64(r.Txn.Results[0].Count))
	}
}

// flushStrong deletes all keys of a strong keyspace atomically.
func (c *conn) flushStrong() error {
	_, err := c.runProgram([]program.Step{{Op: program.OpDelete, End: client.PrefixEnd("")}}, watchList{})
	return err
}
