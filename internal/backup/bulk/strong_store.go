package bulk

import (
	"context"
	"errors"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/format/reply"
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
