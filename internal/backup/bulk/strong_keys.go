package bulk

import (
	"context"
	"iter"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/program"
)

// This file reads the properties that only keys of strong keyspaces have.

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
	if t.Strong == nil {
		return t.withFlags(ctx, currentKeys(ctx, t.Keyspace, t.Prefix, &client.ListOptions{Revision: revision}))
	}
	return func(yield func(KeyState, error) bool) {
		at := revision
		if at == 0 {
			var err error
			if at, err = t.Revision(ctx); err != nil {
				yield(KeyState{}, err)
				return
			}
		}
		// A listing omits the metadata, so read the same revision a second time.
		listed := currentKeys(ctx, t.Keyspace, t.Prefix, &client.ListOptions{Revision: at})
		next, stop := iter.Pull2(t.scanKeys(ctx, client.TxnGet{Key: t.Prefix, End: client.PrefixEnd(t.Prefix), Revision: at}))
		defer stop()
		var e client.StrongEntry
		for k, err := range listed {
			for more := true; more && err == nil && e.Key < k.Key; {
				e, err, more = next()
			}
			if err == nil && e.Key == k.Key {
				k.setMetadata(&e)
			}
			if !yield(k, err) || err != nil {
				return
			}
		}
	}
}

// Contents is like [Target.Keys] for the present, but includes logs and bounded counters.
func (t *Target) Contents(ctx context.Context) iter.Seq2[KeyState, error] {
	switch {
	case t.Strong != nil:
		return t.Keys(ctx, 0)
	case t.Absent:
		return func(func(KeyState, error) bool) {}
	}
	return t.withFlags(ctx, GroupByKey(client.Contents(ctx, t.Keyspace)))
}

// setMetadata completes a key from a listing.
func (k *KeyState) setMetadata(e *client.StrongEntry) {
	k.entry = strongEntry{Mod: e.Mod, LockIndex: e.LockIndex}
	hasTTL := false
	for i := range k.Changes {
		k.Changes[i].Flags, hasTTL = e.Flags, !k.Changes[i].Expires.IsZero()
	}
	k.Owner = managed.Classify(managed.Entry{Key: k.Key, Bound: k.Unexportable == BoundToNode, HasTTL: hasTTL, Flags: e.Flags, LockIndex: e.LockIndex})
}

// Storable returns keys without the properties that the keyspace cannot store.
func (t *Target) Storable(keys iter.Seq2[KeyState, error]) iter.Seq2[KeyState, error] {
	if t.Strong != nil || t.Flagged {
		return keys
	}
	return func(yield func(KeyState, error) bool) {
		for k, err := range keys {
			for i := range k.Changes {
				k.Changes[i].Flags = 0
			}
			if !yield(k, err) {
				return
			}
		}
	}
}

// scanKeys yields the strong keys in span in byte order, without their values. The iteration ends
// after the first error.
func (t *Target) scanKeys(ctx context.Context, span client.TxnGet) iter.Seq2[client.StrongEntry, error] {
	const pageSize = 200 // the longest keys must fit in a result of 4 MiB
	return func(yield func(client.StrongEntry, error) bool) {
		get, last := span, ""
		get.Limit, get.KeysOnly = pageSize, true
		for more := true; more; get.Key = last { // read the last key again: its successor may be too long for a range bound
			r, err := t.Strong.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Get: &get}}})
			if err != nil {
				yield(client.StrongEntry{}, err)
				return
			}
			for _, e := range r.Results[0].Entries {
				if e.Key != last && !yield(e, nil) {
					return
				}
				last = e.Key
			}
			more = r.Results[0].More
		}
	}
}

// RunProgram executes steps atomically in a strong keyspace.
func (t *Target) RunProgram(ctx context.Context, steps ...program.Step) error {
	_, err := t.Conn.StrongCall(ctx, t.Name(), &client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}})
	return err
}
