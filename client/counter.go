package client

import (
	"context"
)

// A Counter is a handle on a key of type counter, a CRDT in which concurrent increments
// on different nodes all count. Create a Counter with [CounterOf]. The exported fields
// are optional.
type Counter struct {
	ks  Keyspace
	key string
	// Durable and Acks apply to every update; see [UpdateOptions].
	Durable bool
	Acks    AckPolicy
}

// CounterOf returns a handle on the counter at key in an eventual keyspace.
func CounterOf(ks Keyspace, key string) *Counter { return &Counter{ks: ks, key: key} }

// Add adds n, which may be negative. Add is not idempotent: retrying after
// ErrUnknownOutcome may add n twice.
func (c *Counter) Add(ctx context.Context, n int64) (Version, error) {
	return c.update(ctx, Change{Verb: VerbCounterAdd, Key: c.key, N: n})
}

// Reset cancels all increments that the serving node has seen. Concurrent increments
// survive and are counted once.
func (c *Counter) Reset(ctx context.Context) (Version, error) {
	return c.update(ctx, Change{Verb: VerbCounterReset, Key: c.key})
}

func (c *Counter) update(ctx context.Context, change Change) (Version, error) {
	return c.ks.Update(ctx, []Change{change}, &UpdateOptions{Durable: c.Durable, Acks: c.Acks})
}

// Value returns the counter's value, or 0 if the key does not exist.
func (c *Counter) Value(ctx context.Context) (int64, error) {
	v, err := viewAs(ctx, c.ks, c.key, TypeCounter)
	return v.Number, err
}

// viewAs returns the View of key, which must be of the given type. It treats a missing
// key as empty.
func viewAs(ctx context.Context, ks Keyspace, key string, want Type) (View, error) {
	v, err := ks.View(ctx, key, nil)
	switch {
	case isAbsent(err):
		return View{Key: key, Type: want}, nil
	case err != nil:
		return View{}, err
	case v.Type != want:
		return View{}, WrongType(v.Type, want)
	}
	return v, nil
}

// A Flag is a handle on a boolean key of type flag or inverse-flag. Create a Flag with
// [FlagOf] or [InverseFlagOf].
type Flag struct {
	ks      Keyspace
	key     string
	inverse bool
	// Durable and Acks apply to every update; see [UpdateOptions].
	Durable bool
	Acks    AckPolicy
}

// FlagOf returns a handle on the enable-wins flag at key in an eventual keyspace. If
// the flag is enabled and disabled concurrently, it ends up enabled.
func FlagOf(ks Keyspace, key string) *Flag { return &Flag{ks: ks, key: key} }

// InverseFlagOf returns a handle on the disable-wins flag at key. If the flag is
// enabled and disabled concurrently, it ends up disabled.
func InverseFlagOf(ks Keyspace, key string) *Flag { return &Flag{ks: ks, key: key, inverse: true} }

// Set enables or disables the flag.
func (f *Flag) Set(ctx context.Context, enabled bool) (Version, error) {
	return f.ks.Update(ctx, []Change{{Verb: FlagVerb(f.inverse, enabled), Key: f.key}}, &UpdateOptions{Durable: f.Durable, Acks: f.Acks})
}

// FlagVerb returns the verb that enables or disables a flag or an inverse flag.
//
// Low-level API: most applications do not need this.
func FlagVerb(inverse, enabled bool) Verb {
	switch {
	case inverse && enabled:
		return VerbInverseFlagEnable
	case inverse:
		return VerbInverseFlagDisable
	case enabled:
		return VerbFlagEnable
	}
	return VerbFlagDisable
}

// Enabled reports whether the flag is enabled. A missing key is disabled.
func (f *Flag) Enabled(ctx context.Context) (bool, error) {
	want := TypeFlag
	if f.inverse {
		want = TypeInverseFlag
	}
	v, err := viewAs(ctx, f.ks, f.key, want)
	return v.Enabled, err
}

// A Bounded is a handle on a key of type bounded: a CRDT counter that never falls below
// its lower bound. The distance between the value and the bound is divided among the
// nodes as quota (called "rights" in field names), and a node can subtract only its own
// quota. A node gains quota by adding to the counter or through a Transfer, and the
// creating node gets the initial quota. Create a Bounded with [BoundedOf].
type Bounded struct {
	ks  Keyspace
	key string
	// Durable and Acks apply to every update; see [UpdateOptions].
	Durable bool
	Acks    AckPolicy
}

// BoundedOf returns a handle on the bounded counter at key in an eventual keyspace.
func BoundedOf(ks Keyspace, key string) *Bounded { return &Bounded{ks: ks, key: key} }

// Create creates the counter with a fixed lower bound and an initial value, which must
// not be below the bound. It returns ErrConflict if the counter exists.
func (b *Bounded) Create(ctx context.Context, bound, value int64) (Version, error) {
	return b.update(ctx, Change{Verb: VerbBoundedCreate, Key: b.key, Bound: bound, N: value})
}

// Add adds n, which may be negative. A subtraction returns ErrRights if it exceeds the
// serving node's quota.
func (b *Bounded) Add(ctx context.Context, n int64) (Version, error) {
	return b.update(ctx, Change{Verb: VerbBoundedAdd, Key: b.key, N: n})
}

// Transfer moves n units of the serving node's quota to the named member.
func (b *Bounded) Transfer(ctx context.Context, to string, n int64) (Version, error) {
	return b.update(ctx, Change{Verb: VerbBoundedTransfer, Key: b.key, To: to, N: n})
}

func (b *Bounded) update(ctx context.Context, change Change) (Version, error) {
	return b.ks.Update(ctx, []Change{change}, &UpdateOptions{Durable: b.Durable, Acks: b.Acks})
}

// View returns the counter's state in the fields Number, Bound and Rights. It returns
// ErrNotFound if the counter has not been created.
func (b *Bounded) View(ctx context.Context) (View, error) {
	v, err := b.ks.View(ctx, b.key, nil)
	if err == nil && v.Type != TypeBounded {
		return View{}, WrongType(v.Type, TypeBounded)
	}
	return v, err
}
