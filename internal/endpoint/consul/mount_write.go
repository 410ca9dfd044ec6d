package consul

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/program"
)

// isPlainWrite reports whether the operation writes without a condition.
func (o *kvOp) isPlainWrite() bool {
	return o.Verb == "set" || o.Verb == "delete" || o.Verb == "delete-tree"
}

func (o *kvOp) isPlainRead() bool { return o.Verb == "get" || o.Verb == "get-tree" }

// needsQuorum returns the error for a feature that a mount lacks.
func needsQuorum(m consulmount.Mount, feature string) error {
	return badRequestf("the keys under %q are in the eventual keyspace %s, which accepts writes without a quorum, and so cannot support %s; use a key outside that prefix",
		m.Prefix, m.Keyspace, feature)
}

// checkVerb rejects the operations that depend on a key's current state.
func (o *kvOp) checkVerb(m consulmount.Mount) error {
	switch {
	case o.isPlainWrite(), o.isPlainRead():
		return nil
	case o.Verb == "lock", o.Verb == "unlock", o.Verb == "check-session":
		return needsQuorum(m, "locks")
	}
	return needsQuorum(m, "cas and other conditions")
}

// writeMounted executes the write of the KV route on keys that touch the mounts ms. A recursive
// delete may also cover other keys, and is not atomic.
func (r *request) writeMounted(ms mounts, op kvOp, step program.Step) error {
	if err := r.authorizeSteps(step); err != nil {
		return err
	}
	if err := op.checkVerb(ms[0]); err != nil {
		return err
	}
	changes := make([][]client.Change, len(ms))
	for i, m := range ms {
		var err error
		if changes[i], err = r.appendChanges(nil, m, &op); err != nil {
			return err
		}
	}
	if _, inside := ms.of(op.Key); !inside {
		if _, err := r.runProgram(false, deleteAround(step, ms)...); err != nil {
			return err
		}
	}
	for i, m := range ms {
		for _, batch := range consulmount.Batches(changes[i]) {
			if err := r.update(m, batch); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteAround splits a recursive delete into steps that leave out the mounts and their fences.
func deleteAround(tree program.Step, ms mounts) (steps []program.Step) {
	holes := convertAll(ms, func(m *consulmount.Mount) string { return m.Prefix })
	for _, m := range ms {
		if fence := program.FenceKey + m.Prefix; strings.HasPrefix(fence, tree.Key) {
			holes = append(holes, fence)
		}
	}
	slices.Sort(holes)
	for _, hole := range holes {
		if tree.Key < hole {
			steps = append(steps, program.Step{Op: program.OpDelete, Key: tree.Key, End: hole})
		}
		tree.Key = client.PrefixEnd(hole)
	}
	return append(steps, tree)
}

// appendChanges translates a plain write, and checks that the client may make it in the eventual
// keyspace. A recursive delete also deletes the keys that the earlier changes put.
func (r *request) appendChanges(changes []client.Change, m consulmount.Mount, op *kvOp) ([]client.Change, error) {
	var added, checked []client.Change
	if op.Verb == "delete-tree" {
		keys, err := r.keysToDelete(m, op.Key, changes)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			pair := m.Delete(key)
			added, checked = append(added, pair...), append(checked, pair[0])
		}
	} else {
		p := &consulmount.Pair{Key: op.Key, Value: op.Value, Flags: op.Flags}
		if err := m.Check(p); err != nil {
			return nil, err
		}
		if added = m.Delete(p.Key); op.Verb == "set" {
			added = m.Put(p)
		}
		checked = added[:1] // the flags belong to the key
	}
	return append(changes, added...), r.api.Authorize(r.ctx, &client.Call{Op: client.OpUpdate, Keyspace: m.Keyspace, Steps: checked})
}

// keysToDelete returns the Consul keys in a mount that start with prefix, including those that
// the pending changes put.
func (r *request) keysToDelete(m consulmount.Mount, prefix string, pending []client.Change) (keys []string, err error) {
	add := func(e *client.Entry) {
		if p, ok := m.Pair(e); ok && e.Type == client.TypeRegister && strings.HasPrefix(p.Key, prefix) {
			keys = append(keys, p.Key)
		}
	}
	ctx, cancel := context.WithTimeout(r.ctx, moveTimeout)
	defer cancel()
	for e, err := range client.NewKeyspace(r.api, m.Keyspace).List(ctx, innerPrefix(m, prefix), &client.ListOptions{KeysOnly: true, Seen: m.Copied}) {
		if err != nil {
			return nil, err
		}
		add(&e)
	}
	for _, c := range pending {
		if c.Verb == client.VerbPut {
			add(&client.Entry{Key: c.Key, Type: client.TypeRegister})
		}
	}
	return keys, nil
}

// update applies changes that the client is permitted to make.
func (r *request) update(m consulmount.Mount, changes []client.Change) error {
	ctx, cancel := context.WithTimeout(r.ctx, moveTimeout)
	defer cancel()
	if m.State == consulmount.Active {
		_, err := client.NewKeyspace(r.server.node.API(), m.Keyspace).Update(ctx, changes, &client.UpdateOptions{After: m.Copied})
		if !errors.Is(err, client.ErrFrozen) {
			return err
		}
		// A move freezes the keyspace, possibly at a replica that has heard of it before this agent.
		return fmt.Errorf("%w, or an operator has stopped writes: %w", errMoving, err)
	}
	return fmt.Errorf(`%w, and are read-only meanwhile; if this lasts, run "%s" again`, errMoving, consulmount.MoveCommand(m.Keyspace, m.Strong, "none"))
}

// mountOfTxn returns the mount that serves all keys of a transaction. It reports false if the
// transaction touches no mount, and fails if the mount cannot execute it.
func mountOfTxn(ms mounts, ops []txnOp, steps []program.Step) (m consulmount.Mount, mounted bool, err error) {
	i := slices.IndexFunc(steps, func(s program.Step) bool { return len(ms.touching(s.Key, s.End != "")) > 0 })
	if i < 0 {
		return m, false, nil
	}
	m = ms.touching(steps[i].Key, steps[i].End != "")[0]
	for i, op := range ops {
		switch err = op.kv.checkVerb(m); {
		case !strings.HasPrefix(op.kv.Key, m.Prefix):
			err = needsQuorum(m, "a transaction that also covers other keys")
		case err == nil && op.kv.isPlainRead() != ops[0].kv.isPlainRead():
			err = needsQuorum(m, "a transaction that both reads and writes")
		}
		if err != nil {
			return m, true, fmt.Errorf("operation %d: %w", i, err)
		}
	}
	return m, true, nil
}

// runMountedTxn executes a transaction that only reads or only writes the keys of one mount.
func (r *request) runMountedTxn(m consulmount.Mount, ops []txnOp, steps []program.Step) (out txnJSON, err error) {
	if err := r.authorizeSteps(steps...); err != nil {
		return out, err
	}
	var changes []client.Change
	index := r.server.indexes.next()
	for i, op := range ops {
		var entries []client.StrongEntry
		if op.kv.isPlainRead() {
			entries, err = r.readInTxn(m, op.kv)
		} else if changes, err = r.appendChanges(changes, m, op.kv); op.kv.Verb == "set" {
			entries = []client.StrongEntry{{Key: op.kv.Key, Flags: op.kv.Flags, Create: index, Mod: index}}
		}
		if err != nil {
			return out, fmt.Errorf("operation %d: %w", i, err)
		}
		if op.kv.Verb == "get" && len(entries) == 0 {
			return txnJSON{Errors: []txnErrorJSON{{i, op.kv.failure(program.Unmet)}}}, nil
		}
		out.Results = append(out.Results, convertAll(entries, func(e *client.StrongEntry) txnResultJSON { return txnResultJSON{entryJSONOf(e)} })...)
	}
	r.setQueryHeaders(index, true, 0)
	switch batches := consulmount.Batches(changes); len(batches) {
	case 0:
		return out, nil
	case 1:
		return out, r.update(m, changes)
	}
	return out, statusErrorf(http.StatusRequestEntityTooLarge, "the transaction is too large: in the eventual keyspace %s, it may change %d keys with %d KiB",
		m.Keyspace, client.MaxUpdateChanges/2, client.MaxUpdateBytes>>10)
}

// readInTxn executes a plain read. Unlike a listing, get-tree requires permission for all its keys.
func (r *request) readInTxn(m consulmount.Mount, op *kvOp) ([]client.StrongEntry, error) {
	q := keyQuery{request: r, key: op.Key, prefix: op.Verb == "get-tree", mounts: mounts{m}}
	if q.prefix {
		if err := r.api.Authorize(r.ctx, &client.Call{Op: client.OpList, Keyspace: m.Keyspace, Key: innerPrefix(m, op.Key)}); err != nil {
			return nil, err
		}
	}
	res, err := q.readMounted()
	return res.entries, err
}
