package client

import (
	"context"
	"time"
)

// Expire makes an existing key expire after ttl, which must be
// positive. The key may have any type except a bounded counter. Expire returns the
// version of the change, or ErrNotFound.
//
// Expire never writes a value, so it cannot undo a concurrent Put or Delete on another
// node. Elements, fields and additions that reach the key later expire with it, whereas
// a Put replaces the expiry. Of two concurrent expiries, the later deadline wins.
//
// Expire fails with ErrNotUpgraded until every member runs version 0.3 or later. To set
// options or change a value in the same step, pass [VerbExpire] to [Keyspace.Update].
func Expire(ctx context.Context, ks Keyspace, key string, ttl time.Duration) (Version, error) {
	return changeExpiry(ctx, ks, Change{Verb: VerbExpire, Key: key, TTL: ttl})
}

// Persist removes the expiry of a key, whether a Put or [Expire] has set it. The TTLs of
// individual set elements and map fields stay in effect. Persist wins over a concurrent
// Expire, and returns the same errors.
func Persist(ctx context.Context, ks Keyspace, key string) (Version, error) {
	return changeExpiry(ctx, ks, Change{Verb: VerbPersist, Key: key})
}

func changeExpiry(ctx context.Context, ks Keyspace, c Change) (Version, error) {
	v, err := ks.Update(ctx, []Change{c}, nil)
	if err == nil && v.IsZero() { // the update changed nothing
		err = ErrNotFound
	}
	return v, err
}

// Increment adds n to a counter, or to a plain value that is a decimal integer, which
// then becomes a counter and keeps its expiry. A missing key counts as 0.
//
// Concurrent increments all count, and the initial value counts once. Unlike with
// [Counter.Add], a concurrent Delete or [Counter.Reset] discards the increment. Increment
// fails with ErrNotUpgraded until every member runs version 0.3 or later.
func Increment(ctx context.Context, ks Keyspace, key string, n int64) (Version, error) {
	return ks.Update(ctx, []Change{{Verb: VerbIncrement, Key: key, N: n}}, nil)
}
