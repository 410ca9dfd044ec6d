package transfer

import (
	"cmp"
	"context"
	"iter"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/model/program"
)

// This file reads and writes the properties that only keys of strong keyspaces have, or
// that a transaction cannot set: Consul's flags, and absolute expiry times.

// keys yields the keys of the keyspace in byte order, with their flags. A nonzero
// revision selects an earlier state of a strong keyspace.
func (c *target) keys(ctx context.Context, revision uint64) iter.Seq2[keyState, error] {
	listed := currentKeys(ctx, c.ks, &client.ListOptions{Revision: revision})
	if c.strong == nil {
		return listed
	}
	return func(yield func(keyState, error) bool) {
		flags, err := c.readFlags(ctx, revision)
		if err != nil {
			yield(keyState{}, err)
			return
		}
		withFlags(listed, flags)(yield)
	}
}

// storable returns keys without the properties that the keyspace cannot store.
func (c *target) storable(keys iter.Seq2[keyState, error]) iter.Seq2[keyState, error] {
	if c.strong != nil {
		return keys
	}
	return withFlags(keys, nil)
}

// withFlags replaces the flags of each key with its entry in flags.
func withFlags(keys iter.Seq2[keyState, error], flags map[string]uint64) iter.Seq2[keyState, error] {
	return func(yield func(keyState, error) bool) {
		for k, err := range keys {
			for i := range k.changes {
				k.changes[i].flags = flags[k.key]
			}
			if !yield(k, err) {
				return
			}
		}
	}
}

// readFlags returns the nonzero flags of a strong keyspace, which a listing omits.
func (c *target) readFlags(ctx context.Context, revision uint64) (map[string]uint64, error) {
	const pageSize = 200 // the longest keys must fit in a result of 4 MiB
	flags := make(map[string]uint64)
	for from := ""; ; {
		r, err := c.strong.Txn(ctx, &client.Txn{Then: []client.TxnOp{
			{Get: &client.TxnGet{Key: from, End: "\x00", Revision: revision, Limit: pageSize, KeysOnly: true}},
		}})
		if err != nil {
			return nil, err
		}
		page := r.Results[0]
		for _, e := range page.Entries {
			if e.Flags != 0 {
				flags[e.Key] = e.Flags
			}
		}
		if !page.More {
			return flags, nil
		}
		from = page.Entries[len(page.Entries)-1].Key // read it again: its successor may be too long for a range bound
	}
}

// checkStrongFeatures returns an error if the section has flags, expiry times or long keys,
// and the cluster has nodes that are too old for them.
func checkStrongFeatures(ctx context.Context, c *target, f *section) error {
	if !f.needsPrograms {
		return nil
	}
	return c.runProgram(ctx, program.Step{Op: program.OpCount, Key: "\x00"})
}

// applyProgram atomically writes puts and deletes, with their flags and expiry times.
func (m *merger) applyProgram(ctx context.Context, changes []client.Change) error {
	steps := make([]program.Step, len(changes))
	for i, c := range changes {
		flags, lockIndex := backup.Metadata(&c) // zero unless c comes from a backup
		steps[i] = program.Step{Op: program.OpSet, Key: c.Key, Value: c.Value, Flags: cmp.Or(m.flags[c.Key], flags), LockIndex: lockIndex}
		if c.Verb == client.VerbDelete {
			steps[i] = program.Step{Op: program.OpDelete, Key: c.Key}
		} else if !c.Expires.IsZero() {
			steps[i].Expiry = program.Expiry{Kind: program.At, Millis: c.Expires.UnixMilli()}
		}
	}
	return m.runProgram(ctx, steps...)
}

func (c *target) runProgram(ctx context.Context, steps ...program.Step) error {
	_, err := strongCall(ctx, c.node, c.ks.Name(), &client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}})
	return err
}
