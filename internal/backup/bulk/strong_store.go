package bulk

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/program"
)

// A strongStore is the repair.Store that writes to a strong keyspace through its API.
type strongStore struct{ *Target }

// Apply implements repair.Store.
func (s strongStore) Apply(ctx context.Context, batch []*repair.Write) (applied []bool, err error) {
	applied, err = repair.Strong(s.call).Apply(ctx, batch)
	if !errors.Is(err, client.ErrNotUpgraded) && !errors.Is(err, client.ErrBadRequest) {
		return applied, err
	}
	// Before version 0.3, a keyspace runs no programs. It has no Redis or Consul locks either, so a
	// transaction without conditions does.
	var txn client.Txn
	for _, w := range batch {
		switch step := w.Step(); {
		case step.Flags != 0 || step.LockIndex != 0 || step.Expiry.Kind != program.Never:
			return nil, err
		case step.Op == program.OpDelete:
			txn.Then = append(txn.Then, client.TxnOp{Delete: &client.TxnDelete{Key: w.Key}})
		default:
			txn.Then = append(txn.Then, client.TxnOp{Put: &client.TxnPut{Key: w.Key, Value: step.Value}})
		}
	}
	if _, err := s.call(ctx, &client.StrongCall{Kind: client.CallTxn, Txn: &txn}); err != nil {
		return nil, err
	}
	return slices.Repeat([]bool{true}, len(batch)), nil
}

func (s strongStore) call(ctx context.Context, c *client.StrongCall) (r client.StrongReply, err error) {
	err = retryOverloaded(ctx, s.Conn.RetryTimeout, func() (err error) {
		r, err = reply.Document[client.StrongReply](s.Conn.Call(ctx, &client.Call{Op: client.OpStrong, Keyspace: s.Name(), Strong: c, Author: author.Restore}))
		return err
	})
	return r, err
}

// maxLockValue is the size of the longest value that counts as the token of a renewed lock.
const maxLockValue = 256

// protectRenewedLock skips w if its key is a Redis lock that the holder has renewed with a plain SET.
// That clears the mark of a lock, but the revision that created the key still has it.
func (m *Merger) protectRenewedLock(ctx context.Context, w *repair.Write, have *KeyState) error {
	rewritten := have.entry.Create != have.entry.Mod
	if w.Action == "" || w.Owner != managed.Plain || w.Have.Deadline == 0 || !rewritten || len(have.Changes[0].Value) > maxLockValue {
		return nil
	}
	locked := w.WantOwner == managed.SetNX // once that revision is compacted, only the file can tell
	if have.entry.Create > m.compacted {
		get := &client.TxnGet{Key: w.Key, Revision: have.entry.Create}
		r, err := strongStore{m.Target}.call(ctx, &client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Then: []client.TxnOp{{Get: get}}}})
		switch {
		case errors.Is(err, client.ErrCompacted):
			m.compacted = have.entry.Create
		case err != nil:
			return err
		default:
			locked = slices.ContainsFunc(r.Txn.Results[0].Entries, func(e client.StrongEntry) bool {
				return e.LockIndex != 0 && bytes.Equal(e.Value, have.Changes[0].Value)
			})
		}
	}
	if locked {
		w.Owner = managed.SetNX
		w.Protect(fromFile)
	}
	return nil
}
