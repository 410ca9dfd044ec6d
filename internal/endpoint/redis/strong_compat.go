package redis

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// This file executes programs during a rolling upgrade, while some member of the cluster
// does not support them. It uses the transactions of meshkv's first release, and a lease
// session for each TTL. That is still atomic, but a TTL must be from 1s to 24h, and a
// contended key needs retries.

// maxCASAttempts limits how often a program is retried after a concurrent change to a key.
const maxCASAttempts = 64

func nowMillis() int64 { return time.Now().UnixMilli() }

// runBeforeUpgrade executes steps atomically if all watched compares hold.
func (c *conn) runBeforeUpgrade(steps []program.Step, watched []client.Compare) (program.Outcome, error) {
	if ops, ok := txnOpsOf(steps); ok {
		done, err := c.transact(watched, ops...)
		return outcomeOf(&done), err
	}
	if slices.ContainsFunc(steps, func(s program.Step) bool { return s.End != "" }) {
		return program.Outcome{}, fmt.Errorf("%w: until then, send KEYS, DBSIZE and FLUSHDB outside MULTI", client.ErrNotUpgraded)
	}
	for range maxCASAttempts {
		out, done, err := c.attempt(steps, watched)
		if done || err != nil {
			return out, err
		}
	}
	return program.Outcome{}, fmt.Errorf("%w: too many concurrent changes to the key; retry the command, and finish upgrading the cluster", client.ErrOverloaded)
}

// txnOpsOf converts steps to the operations of a transaction, if they have equivalents and
// write no key twice.
func txnOpsOf(steps []program.Step) (ops []client.TxnOp, ok bool) {
	written := make(map[string]bool)
	for i := range steps {
		s := &steps[i]
		var op client.TxnOp
		switch {
		case s.If != program.Always, s.Return != program.ReturnNothing, s.Writes() && written[s.Key], s.End != "" && (len(steps) > 1 || !s.Writes()):
			return nil, false
		case s.Op == program.OpGet, s.Op == program.OpCount:
			op.Get = &client.TxnGet{Key: s.Key}
		case s.Op == program.OpDelete:
			op.Delete = &client.TxnDelete{Key: s.Key, End: s.End}
		case s.Op == program.OpSet && s.Expiry.Kind == program.Never:
			op.Put = &client.TxnPut{Key: s.Key, Value: s.Value}
		default:
			return nil, false
		}
		ops, written[s.Key] = append(ops, op), written[s.Key] || s.Writes()
	}
	return ops, true
}

func outcomeOf(done *client.TxnResult) program.Outcome {
	out := program.Outcome{Conflict: !done.Succeeded, Now: nowMillis()}
	for _, r := range done.Results {
		result := program.Result{N: int64(r.Deleted) + int64(len(r.Entries))}
		for _, e := range r.Entries {
			result.Entries = append(result.Entries, program.Entry{Key: e.Key, Value: e.Value, Create: e.Create, Mod: e.Mod, Session: uint64(e.Session)})
		}
		out.Results = append(out.Results, result)
	}
	return out
}

// attempt reads the keys that steps depend on, evaluates the steps locally, and writes
// their effects. If a key has changed in between, it writes nothing and done is false.
func (c *conn) attempt(steps []program.Step, watched []client.Compare) (out program.Outcome, done bool, err error) {
	before, ok, err := c.readKeys(steps, watched)
	if err != nil || !ok {
		return program.Outcome{Conflict: true}, true, err
	}
	after := program.NewWriteBuffer(before)
	if out, err = after.Run(&program.Program{Steps: steps}); err != nil {
		return out, true, err
	}
	var ops []client.TxnOp
	written := make(map[string]bool)
	for i := range steps {
		key := steps[i].Key
		if !steps[i].Writes() || out.Results[i].Status != program.OK || written[key] {
			continue
		}
		written[key] = true
		e, exists := after.Get(key)
		if !exists {
			ops = append(ops, client.TxnOp{Delete: &client.TxnDelete{Key: key}})
			continue
		}
		put := &client.TxnPut{Key: key, Value: e.Value, Session: client.SessionID(e.Session)}
		if e.Session == 0 && e.Expires != 0 {
			if put.Session, err = c.grantSession(e.Expires - out.Now); err != nil {
				return out, true, err
			}
		}
		ops = append(ops, client.TxnOp{Put: put})
	}
	if len(ops) == 0 {
		return out, true, nil
	}
	compares := slices.Concat(watched, before.unchanged)
	commit, err := c.transact(compares, ops...)
	if errors.Is(err, client.ErrDenied) {
		// A key's session may belong to another client. Every version that has session owners
		// also has KeepSession, which is allowed then.
		for _, op := range ops {
			if p := op.Put; p != nil && p.Session != 0 && uint64(p.Session) == before.entries[p.Key].Session {
				p.Session, p.KeepSession = 0, true
			}
		}
		commit, err = c.transact(compares, ops...)
	}
	return out, commit.Succeeded, err
}

// grantSession creates the lease session that implements a TTL, given in milliseconds. If
// no key is bound to the session afterward, it just expires.
func (c *conn) grantSession(ttl int64) (client.SessionID, error) {
	if ttl < client.MinSessionTTL.Milliseconds() || ttl > client.MaxSessionTTL.Milliseconds() {
		return 0, errorf("until all nodes are upgraded, a TTL in a strong database must be from 1s to 24h, got %dms", ttl)
	}
	r, err := c.callStrong(&client.StrongCall{Kind: client.CallGrant, TTL: ttl})
	return r.Session, err
}

// readKeys reads the keys that steps depend on. The result ok is false if a watched key
// has changed.
func (c *conn) readKeys(steps []program.Step, watched []client.Compare) (v *readSet, ok bool, err error) {
	var gets []client.TxnOp
	seen := make(map[string]bool)
	for i := range steps {
		if s := &steps[i]; !seen[s.Key] && (s.Reads() || s.KeepSession) {
			seen[s.Key], gets = true, append(gets, client.TxnOp{Get: &client.TxnGet{Key: s.Key}})
		}
	}
	v = &readSet{now: nowMillis(), entries: make(map[string]program.Entry)}
	if len(gets)+len(watched) == 0 {
		return v, true, nil
	}
	read, err := c.transact(watched, gets...)
	if err != nil || !read.Succeeded {
		return nil, false, err
	}
	v.revision = read.Revision
	for i, r := range outcomeOf(&read).Results {
		v.unchanged = append(v.unchanged, unchanged(gets[i].Get.Key, read.Results[i].Entries))
		for _, e := range r.Entries {
			if err := c.addSessionExpiry(&e, v.now); err != nil {
				return nil, false, err
			}
			v.entries[e.Key] = e
		}
	}
	return v, true, nil
}

// unchanged returns a compare that holds while key is as a read has found it.
func unchanged(key string, found []client.StrongEntry) client.Compare {
	if len(found) == 0 {
		return client.Compare{Key: key, Target: client.TargetVersion, Relation: client.Equal}
	}
	return client.Compare{Key: key, Target: client.TargetMod, Relation: client.Equal, Number: found[0].Mod}
}

// A readSet is the program.View of the keys that one transaction has read. It serves
// steps without ranges, guards or locks.
type readSet struct {
	now       int64
	revision  uint64
	entries   map[string]program.Entry
	unchanged []client.Compare // hold while the keys are as they were read
}

func (v *readSet) Now() int64                                    { return v.now }
func (v *readSet) Revision() uint64                              { return v.revision }
func (v *readSet) Scan(string, string, func(program.Entry) bool) {}
func (v *readSet) Changed(program.Guard) bool                    { return false }
func (v *readSet) Session(uint64) program.Status                 { return program.OK }
func (v *readSet) Delayed(string) bool                           { return false }

func (v *readSet) Get(key string) (program.Entry, bool) {
	e, found := v.entries[key]
	return e, found
}
