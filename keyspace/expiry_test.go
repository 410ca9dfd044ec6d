package keyspace

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/storage"
)

// timedPair returns a pair whose calls use the pair's clock.
func timedPair(t *testing.T) *pair {
	p := newPair(t)
	p.a.env.Now = func() time.Time { return p.now }
	p.b.env.Now = p.a.env.Now
	return p
}

func expireIn(key string, ttl time.Duration) client.Change {
	return client.Change{Verb: client.VerbExpire, Key: key, TTL: ttl}
}

func setAdd(key, element string) client.Change {
	return client.Change{Verb: client.VerbSetAdd, Key: key, Path: []string{element}}
}

// visibleKeys describes every visible key by its value and expiry.
func visibleKeys(t *testing.T, k *Keyspace) map[string]string {
	t.Helper()
	state := make(map[string]string)
	for e, err := range k.List(t.Context(), "", nil) {
		if err != nil {
			t.Fatal(err)
		}
		v, err := k.View(t.Context(), e.Key, nil)
		if err != nil || v.Version != e.Version || !v.Expires.Equal(e.Expires) {
			t.Fatalf("List returns %+v, but View returns %+v, %v", e, v, err)
		}
		got, err := k.Get(t.Context(), e.Key, nil)
		if e.Type == client.TypeRegister && (err != nil || got.Version != e.Version || !got.Expires.Equal(e.Expires)) {
			t.Fatalf("List returns %+v, but Get returns %+v, %v", e, got, err)
		}
		state[e.Key] = fmt.Sprintf("%v %q number=%d len=%d expires=%d", e.Type, e.Value, v.Number, v.Len, e.Expires.UnixMilli())
	}
	return state
}

// reopened returns a keyspace that starts from k's cells, as after a restart.
func reopened(k *Keyspace) *Keyspace {
	env := testEnv()
	env.Now = k.env.Now
	return Open("ks", env, storage.KeyspaceState{Cells: slices.Collect(k.index.All())}, env.Now())
}

// restored returns a keyspace that is filled from k's contents, as from a backup.
func restored(t *testing.T, k *Keyspace) *Keyspace {
	env := testEnv()
	env.Now = k.env.Now
	to := Open("ks", env, storage.KeyspaceState{}, env.Now())
	for changes, err := range client.Contents(t.Context(), k) {
		if err != nil {
			t.Fatal(err)
		}
		update(t, to, changes...)
	}
	return to
}

// catchUp applies the pending events of w to seen, and checks that each starts from the
// state that the last one left.
func catchUp(t *testing.T, w client.Watch, seen map[string]client.Entry) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for {
		ev, err := w.Next(ctx)
		if err != nil {
			return
		}
		old, had := seen[ev.Entry.Key]
		if had != (ev.Prev != nil) || had && (old.Version != ev.Prev.Version || !old.Expires.Equal(ev.Prev.Expires)) {
			t.Fatalf("event %+v has Prev %+v, but the last event left %+v", ev, ev.Prev, old)
		}
		if delete(seen, ev.Entry.Key); ev.Type == client.EventPut {
			seen[ev.Entry.Key] = ev.Entry
		}
	}
}

func randomChange(r *rand.Rand) client.Change {
	key, ttl := strconv.Itoa(r.IntN(3)), time.Duration(r.IntN(4))*700*time.Millisecond
	element := []string{strconv.Itoa(r.IntN(12))}
	changes := []client.Change{
		{Verb: client.VerbPut, Value: []byte(element[0]), TTL: ttl, HideSiblings: r.IntN(2) == 0},
		{Verb: client.VerbDelete},
		{Verb: client.VerbIncrement, N: r.Int64N(100)},
		{Verb: client.VerbIncrement, N: -r.Int64N(100)},
		{Verb: client.VerbCounterAdd, N: r.Int64N(100)},
		{Verb: client.VerbCounterReset},
		{Verb: client.VerbSetAdd, Path: element},
		{Verb: client.VerbSetAdd, Path: element, TTL: ttl},
		{Verb: client.VerbSetRemove, Path: element},
		{Verb: client.VerbMapPut, Path: element},
		{Verb: client.VerbExpire, TTL: ttl + time.Second},
		{Verb: client.VerbExpire, TTL: ttl + time.Millisecond},
		{Verb: client.VerbPersist},
	}
	c := changes[r.IntN(len(changes))]
	c.Key = key
	return c
}

// Whatever two replicas do to keys and their expiries, every way of reading a replica
// gives the same answer, the replicas converge, and expired keys leave no cell behind.
func TestExpiryAgreesEverywhere(t *testing.T) {
	first := tier.Seed(t)
	for i := range uint64(tier.Size(25, 1000)) {
		seed := first + i
		synctest.Test(t, func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Logf("seed %d", seed)
				}
			}()
			runExpirySchedule(t, rand.New(rand.NewPCG(seed, 0)))
		})
	}
}

func runExpirySchedule(t *testing.T, r *rand.Rand) {
	p := timedPair(t)
	defer p.a.Close()
	w := mustWatch(t, p.a, "", nil)
	defer w.Close()
	seen := make(map[string]client.Entry)
	catchUp(t, w, seen)
	for range 80 {
		for range 1 + r.IntN(5) {
			k := []*Keyspace{p.a, p.b}[r.IntN(2)]
			changes := []client.Change{randomChange(r), randomChange(r)}[:1+r.IntN(2)]
			var err error
			if c := changes[0]; c.Verb == client.VerbPut && len(changes) == 1 {
				_, err = k.Put(t.Context(), c.Key, c.Value, &client.PutOptions{TTL: c.TTL, HideSiblings: c.HideSiblings})
			} else {
				_, err = k.Update(t.Context(), changes, nil)
			}
			if err != nil && !errors.Is(err, client.ErrWrongType) {
				t.Fatal(err)
			}
			p.now = p.now.Add(time.Millisecond)
		}
		p.run(time.Duration(1+r.IntN(5)) * 100 * time.Millisecond)
		p.a.Tick(p.now)
		want := visibleKeys(t, p.a)
		for name, k := range map[string]*Keyspace{"the peer": p.b, "a restarted replica": reopened(p.a), "a restored backup": restored(t, p.a)} {
			if got := visibleKeys(t, k); !maps.Equal(got, want) {
				t.Fatalf("%s shows %v, want %v", name, got, want)
			}
		}
		catchUp(t, w, seen)
		for e := range p.a.List(t.Context(), "", nil) {
			if got := seen[e.Key]; got.Version != e.Version || !got.Expires.Equal(e.Expires) {
				t.Fatalf("the watch shows %+v, want %+v", got, e)
			}
		}
		if info, _ := p.a.Info(t.Context()); info.Keys != len(want) || len(seen) != len(want) {
			t.Fatalf("Info counts %d keys and the watch %d, want %v", info.Keys, len(seen), want)
		}
	}
	for key := range visibleKeys(t, p.a) {
		if _, err := p.a.Update(t.Context(), []client.Change{expireIn(key, time.Second)}, nil); err != nil {
			t.Fatal(err)
		}
	}
	p.run(5 * time.Second)
	if state := visibleKeys(t, p.b); len(state) > 0 {
		t.Fatalf("after their deadline, keys remain: %v", state)
	}
	for range 20 {
		p.now = p.now.Add(10 * time.Second)
		p.run(200 * time.Millisecond)
		if state := visibleKeys(t, p.b); len(state) > 0 {
			t.Fatalf("keys return during garbage collection: %v", state)
		}
	}
	for _, k := range []*Keyspace{p.a, p.b} {
		if k.index.Len()+k.lifetimes.hidden.Len()+k.lifetimes.hiddenPermanent+k.hiddenKeys.Len()+k.resolutions.orphaned.Len()+int(k.resolutions.n.Load()) != 0 {
			for c := range k.index.All() {
				t.Logf("%+v", *c)
			}
			t.Fatalf("%s retains cells or records of them", k.env.Name)
		}
	}
}

// By default an older sibling is visible again when the winner expires.
func TestHideSiblings(t *testing.T) {
	p := timedPair(t)
	put(t, p.a, "default", "old", nil)
	put(t, p.a, "hidden", "old", nil)
	p.now = p.now.Add(time.Millisecond)
	put(t, p.b, "default", "new", &client.PutOptions{TTL: time.Second})
	put(t, p.b, "hidden", "new", &client.PutOptions{TTL: time.Second, HideSiblings: true})
	p.run(500 * time.Millisecond)
	if e, err := p.a.Get(t.Context(), "hidden", &client.GetOptions{Siblings: true}); err != nil || len(e.Siblings) != 1 {
		t.Errorf("before the deadline, Get = %+v, %v; want one sibling", e, err)
	}
	for _, d := range []time.Duration{time.Second, 3 * time.Minute} {
		p.run(d)
		p.check("after the deadline", map[string]string{"default": "old", "hidden": ""})
	}
	if n := p.a.index.Len(); n != 1 {
		t.Errorf("%d cells remain, want 1", n)
	}
}

// An expiry change that lost to a delete or a put is collected, even without a deadline.
func TestOrphanedExpiryIsCollected(t *testing.T) {
	p := timedPair(t)
	put(t, p.a, "deleted", "v", &client.PutOptions{TTL: time.Hour})
	put(t, p.a, "replaced", "v", &client.PutOptions{TTL: time.Hour})
	p.run(time.Second)
	update(t, p.a, client.Change{Verb: client.VerbDelete, Key: "deleted"})
	put(t, p.a, "replaced", "w", nil)
	update(t, p.b, client.Change{Verb: client.VerbPersist, Key: "deleted"}, expireIn("replaced", time.Hour))
	p.run(2 * sweepEvery)
	p.check("after the conflict", map[string]string{"deleted": "", "replaced": "w"})
	if n := p.a.index.Len(); n != 1 {
		t.Errorf("%d cells remain, want 1", n)
	}
}

// Increments expire with their base, even if its expiry cell is gone.
func TestIncrementsExpireWithTheirBase(t *testing.T) {
	p := timedPair(t)
	update(t, p.a, client.Change{Verb: client.VerbCounterAdd, Key: "k", N: 1}, expireIn("k", 2*time.Second))
	p.run(time.Second)
	update(t, p.a, client.Change{Verb: client.VerbDelete, Key: "k"})
	update(t, p.b, client.Change{Verb: client.VerbIncrement, Key: "k", N: 1})
	p.run(2 * time.Second)
	if info, err := p.a.Info(t.Context()); err != nil || info.Keys != 0 {
		t.Errorf("Info counts %d keys, %v; want 0", info.Keys, err)
	}
}

// A key with more elements than one op can remove expires, and can be created again.
func TestLargeSetExpires(t *testing.T) {
	p := timedPair(t)
	for _, key := range []string{"added", "put"} {
		fillSet(t, p.a, key, 0, crdt.MaxRemoves+1)
		update(t, p.a, expireIn(key, time.Second))
	}
	p.now = p.now.Add(time.Second) // no tick has hidden the keys yet
	update(t, p.a, setAdd("added", "new"))
	put(t, p.a, "put", "new", nil)
	if v, err := p.a.View(t.Context(), "added", nil); err != nil || v.Len != 1 || !v.Expires.IsZero() || p.a.index.Len() != 2 {
		t.Errorf("View = %+v, %v, with %d cells; want one element, no expiry and 2 cells", v, err, p.a.index.Len())
	}
}

func TestGetWithChangedExpiryDoesNotAllocate(t *testing.T) {
	k := openEmpty(testEnv())
	put(t, k, "k", "v", &client.PutOptions{TTL: time.Minute})
	update(t, k, expireIn("k", time.Hour))
	ctx := t.Context()
	k.mu.Lock() // Get must not need it
	defer k.mu.Unlock()
	if n := testing.AllocsPerRun(100, func() {
		if e, err := k.Get(ctx, "k", nil); err != nil || time.Until(e.Expires) < time.Minute {
			t.Fatalf("Get = %+v, %v", e, err)
		}
	}); n != 0 {
		t.Errorf("Get allocates %v times", n)
	}
}

func TestExpiryWaitsForProtocolLevel(t *testing.T) {
	env, level := testEnv(), AnnotationLevel-1
	now, calls := time.Now(), 0
	env.Now = func() time.Time { return now }
	env.Level = func(string) int { calls++; return level }
	k := openEmpty(env)
	put(t, k, "k", "1", &client.PutOptions{TTL: time.Hour, HideSiblings: true})
	update(t, k, client.Change{Verb: client.VerbPut, Key: "l", TTL: time.Hour, HideSiblings: true})
	changes := []client.Change{expireIn("k", time.Hour), {Verb: client.VerbPersist, Key: "k"}, {Verb: client.VerbIncrement, Key: "k"}}
	for _, c := range changes {
		if _, err := k.Update(t.Context(), []client.Change{c}, nil); !errors.Is(err, client.ErrNotUpgraded) {
			t.Errorf("%v: got %v, want ErrNotUpgraded", c.Verb, err)
		}
	}
	for c := range k.index.All() {
		if c.Flags != 0 {
			t.Errorf("cell %+v has a flag that older members do not know", *c)
		}
	}
	if calls != 1 {
		t.Errorf("Env.Level, which scans all members, was called %d times; want once", calls)
	}
	level, now = AnnotationLevel, now.Add(time.Second)
	update(t, k, changes...)
}

func TestExpiryErrors(t *testing.T) {
	k, ctx := openEmpty(testEnv()), t.Context()
	put(t, k, "text", "07", nil)
	put(t, k, "max", "9223372036854775807", nil)
	update(t, k, setAdd("set", "a"), client.Change{Verb: client.VerbBoundedCreate, Key: "bounded", N: 1})
	errOf := func(_ client.Version, err error) error { return err }
	for name, c := range map[string]struct{ got, want error }{
		"expire a missing key":     {errOf(client.Expire(ctx, k, "none", time.Hour)), client.ErrNotFound},
		"persist a missing key":    {errOf(client.Persist(ctx, k, "none")), client.ErrNotFound},
		"expire without a TTL":     {errOf(client.Expire(ctx, k, "text", 0)), client.ErrBadRequest},
		"expire a bounded counter": {errOf(client.Expire(ctx, k, "bounded", time.Hour)), client.ErrWrongType},
		"increment text":           {errOf(client.Increment(ctx, k, "text", 1)), client.ErrWrongType},
		"increment a set":          {errOf(client.Increment(ctx, k, "set", 1)), client.ErrWrongType},
		"overflow":                 {errOf(client.Increment(ctx, k, "max", 1)), client.ErrBadRequest},
	} {
		if !errors.Is(c.got, c.want) {
			t.Errorf("%s: got %v, want %v", name, c.got, c.want)
		}
	}
}

// Expire must not change the value of a key by reviving a newer sibling that has expired.
func TestExpireRevivesNoSibling(t *testing.T) {
	p := timedPair(t)
	put(t, p.a, "k", "old", nil)
	update(t, p.a, expireIn("k", time.Hour))
	p.now = p.now.Add(time.Millisecond)
	put(t, p.b, "k", "new", &client.PutOptions{TTL: time.Second})
	p.run(2 * time.Second)
	p.check("after the newer value has expired", map[string]string{"k": "old"})
	update(t, p.a, expireIn("k", time.Hour))
	p.run(time.Second)
	p.check("after Expire", map[string]string{"k": "old"})
}

// Renew rewrites an ephemeral element, which may have the same path as an expiry cell.
func TestRenewKeepsExpiry(t *testing.T) {
	p := timedPair(t)
	element := setAdd("k", "x")
	element.Ephemeral = true
	update(t, p.a, setAdd("k", "permanent"), element, expireIn("k", time.Second))
	if got := p.a.Renew(p.now, p.a.env.Inc+100, CauseAge); got.Put != 1 {
		t.Fatalf("Renew = %+v, want one rewritten cell", got)
	}
	p.now = p.now.Add(time.Second)
	if v, err := p.a.View(t.Context(), "k", nil); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("after the deadline, View = %+v, %v; want ErrNotFound", v, err)
	}
}
