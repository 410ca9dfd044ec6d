package main

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/meshkv/meshkv/client"
)

// itemsPerLock is the ratio of the keys to the locks, sessions, allocations and services, which
// take longer to create.
const itemsPerLock = 25

func strongOperations(ctx context.Context, s *server, n int) ([]operation, error) {
	ks, err := s.strongKeyspace(ctx, "strong", n)
	if err != nil {
		return nil, err
	}
	session, err := ks.NewSession(ctx, &client.SessionOptions{TTL: time.Hour})
	if err != nil {
		return nil, err
	}
	s.cleanups = append(s.cleanups, func() { _ = session.Close(ctx) }) // the keyspace is about to be deleted
	locks, pool, o := n/itemsPerLock, ks.Allocator("pool"), &client.LockOptions{Session: session}
	unlock := func(held client.Held, err error) error { return then(err, func() error { return held.Unlock(ctx) }) }
	if err := pool.Define(ctx, 1, math.MaxUint32); err != nil {
		return nil, err
	}
	operations := append(plainOperations(ctx, ks, n), []operation{
		{"Txn", 0, func(i int) error {
			key := scattered(i, n)
			return errorOf(ks.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Get: &client.TxnGet{Key: key}}, {Put: &client.TxnPut{Key: key, Value: value}}}}))
		}},
		{"NewSession and Close", 0, func(int) error {
			session, err := ks.NewSession(ctx, nil)
			return then(err, func() error { return session.Close(ctx) })
		}},
		{"Lock and Unlock", 0, func(int) error { return unlock(ks.Lock(ctx, "lock", o)) }},
		{"RLock and Unlock", 0, func(int) error { return unlock(ks.RLock(ctx, "shared", o)) }},
		{"Semaphore and Unlock", 0, func(int) error { return unlock(ks.Semaphore(ctx, "semaphore", 3, o)) }},
		{"Campaign and Unlock", 0, func(int) error { return unlock(ks.Campaign(ctx, "election", value, o)) }},
		{"LockInfo", 0, func(i int) error { return errorOf(ks.LockInfo(ctx, scattered(i, locks))) }},
		{"Allocate and Free", 0, func(int) error {
			a, err := pool.Allocate(ctx, nil)
			return then(err, func() error { return pool.Free(ctx, a.First, a.Token) })
		}},
		{"list allocations", locks, func(int) error { return errorOf(pool.List(ctx)) }},
	}...)
	return operations, inParallel(locks, func(i int) error {
		return errors.Join(errorOf(ks.Lock(ctx, item(i), o)), errorOf(ks.RLock(ctx, "shared", o)), errorOf(pool.Allocate(ctx, nil)))
	})
}
