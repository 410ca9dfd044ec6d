package bulk

import (
	"cmp"
	"context"
	"iter"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
)

// This file reads and writes the properties that only keys of strong keyspaces have, or
// that a transaction cannot set: Consul's flags, and absolute expiry times.

// StrongChange returns the change under which a key of a strong keyspace is saved. It is a
// put whose otherwise unused fields N and Bound hold the key's metadata; see metadata.
func StrongChange(e *client.StrongEntry) client.Change {
	return client.Change{
		Verb: client.VerbPut, Key: e.Key, Value: e.Value, Expires: e.Expires(), Ephemeral: e.Session != 0, N: int64(e.Flags), Bound: int64(e.LockIndex),
	}
}

// metadata returns the metadata in a change from [StrongChange].
func metadata(c *client.Change) (flags, lockIndex uint64) { return uint64(c.N), uint64(c.Bound) }

// Keys yields the keys of the keyspace in byte order, with their flags. A nonzero
// revision selects an earlier state of a strong keyspace.
func (t *Target) Keys(ctx context.Context, revision uint64) iter.Seq2[KeyState, error] {
	listed := currentKeys(ctx, t.Keyspace, t.Prefix, &client.ListOptions{Revision: revision})
	if t.Strong == nil {
		return listed
	}
	return func(yield func(KeyState, error) bool) {
		flags, err := t.readFlags(ctx, revision)
		if err != nil {
			yield(KeyState{}, err)
			return
		}
		withFlags(listed, flags)(yield)
	}
}

// Storable returns keys without the properties that the keyspace cannot store.
func (t *Target) Storable(keys iter.Seq2[KeyState, error]) iter.Seq2[KeyState, error] {
	if t.Strong != nil {
		return keys
	}
	return withFlags(keys, nil)
}

// withFlags replaces the flags of each key with its entry in flags.
func withFlags(keys iter.Seq2[KeyState, error], flags map[string]uint64) iter.Seq2[KeyState, error] {
	return func(yield func(KeyState, error) bool) {
		for k, err := range keys {
			for i := range k.Changes {
				k.Changes[i].Flags = flags[k.Key]
			}
			if !yield(k, err) {
				return
			}
		}
	}
}

// readFlags returns the nonzero flags of the strong keys under t.Prefix, which a listing omits.
func (t *Target) readFlags(ctx context.Context, revision uint64) (map[string]uint64, error) {
	flags := make(map[string]uint64)
	return flags, t.scanKeys(ctx, client.TxnGet{Key: t.Prefix, End: client.PrefixEnd(t.Prefix), Revision: revision}, func(e *client.StrongEntry) {
		if e.Flags != 0 {
			flags[e.Key] = e.Flags
		}
	})
}

// scanKeys calls visit at least once for each strong key in span, without its value.
func (t *Target) scanKeys(ctx context.Context, span client.TxnGet, visit func(*client.StrongEntry)) error {
	const pageSize = 200 // the longest keys must fit in a result of 4 MiB
	span.Limit, span.KeysOnly = pageSize, true
	for {
		r, err := t.Strong.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Get: &span}}})
		if err != nil {
			return err
		}
		page := r.Results[0]
		for i := range page.Entries {
			visit(&page.Entries[i])
		}
		if !page.More {
			return nil
		}
		span.Key = page.Entries[len(page.Entries)-1].Key // read it again: its successor may be too long for a range bound
	}
}

// applyProgram atomically writes puts and deletes, with their flags and expiry times.
func (t *Target) applyProgram(ctx context.Context, changes []client.Change, flags map[string]uint64) error {
	steps := make([]program.Step, len(changes))
	for i, c := range changes {
		savedFlags, lockIndex := metadata(&c) // zero unless c comes from a backup
		steps[i] = program.Step{Op: program.OpSet, Key: c.Key, Value: c.Value, Flags: cmp.Or(flags[c.Key], savedFlags), LockIndex: lockIndex}
		if c.Verb == client.VerbDelete {
			steps[i] = program.Step{Op: program.OpDelete, Key: c.Key}
		} else if !c.Expires.IsZero() {
			steps[i].Expiry = program.Expiry{Kind: program.At, Millis: c.Expires.UnixMilli()}
		}
	}
	return t.RunProgram(ctx, steps...)
}

// RunProgram executes steps atomically in a strong keyspace.
func (t *Target) RunProgram(ctx context.Context, steps ...program.Step) error {
	_, err := t.Conn.StrongCall(ctx, t.Name(), &client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}})
	return err
}
