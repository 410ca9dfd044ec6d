package keyspace

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/storage"
)

// A pair is two replicas of one keyspace, driven by a simulated clock.
type pair struct {
	t      *testing.T
	now    time.Time
	a, b   *Keyspace
	lostA  int
	linked bool
}

const (
	incA = crdt.Inc(1 << 22)
	incB = crdt.Inc(2 << 22)
)

func newPair(t *testing.T) *pair {
	p := &pair{t: t, now: time.Now()}
	open := func(name string, inc crdt.Inc) *Keyspace {
		env := &Env{
			Name: name, Inc: inc, Self: gossip.PeerID(name), Clock: NewClock(0), Owners: NewOwners(),
			Waker: noWaker{}, Closed: func([]crdt.Inc) {}, Logger: slog.New(slog.DiscardHandler),
		}
		env.Owners.Set(incA, Owner{Name: "a"})
		env.Owners.Set(incB, Owner{Name: "b"})
		return Open("ks", env, storage.KeyspaceState{}, p.now)
	}
	p.a, p.b = open("a", incA), open("b", incB)
	p.a.env.Lost = func() { p.lostA++ }
	p.link()
	return p
}

func (p *pair) link() {
	p.a.LinkUp(p.now, "b", gossip.RoleDirect)
	p.b.LinkUp(p.now, "a", gossip.RoleDirect)
	p.linked = true
}

func (p *pair) cut() {
	p.a.LinkDown(p.now, "b")
	p.b.LinkDown(p.now, "a")
	p.linked = false
}

// run advances time by d in steps of 100 ms, delivering every frame immediately.
func (p *pair) run(d time.Duration) {
	p.t.Helper()
	for end := p.now.Add(d); p.now.Before(end); p.now = p.now.Add(100 * time.Millisecond) {
		p.a.Tick(p.now)
		p.b.Tick(p.now)
		for moved := p.linked; moved; {
			moved = p.move(p.a, "b", p.b, "a")
			moved = p.move(p.b, "a", p.a, "b") || moved
		}
	}
}

func (p *pair) move(from *Keyspace, to gossip.PeerID, dest *Keyspace, name gossip.PeerID) bool {
	frame, ok := from.NextFrame(p.now, to, nil, 64<<10)
	if ok {
		if err := dest.Step(p.now, name, frame); err != nil {
			p.t.Fatal(err)
		}
	}
	return ok
}

// collect makes b garbage-collect the cells of key, as it would if their writer had ended.
func (p *pair) collect(key string) {
	p.b.drive(p.now, func() {
		var dots []crdt.Dot
		for c := range p.b.index.Ascend(key, "") {
			dots = append(dots, c.Dot)
		}
		p.b.remove(p.now, dots)
	})
}

func get(t *testing.T, k *Keyspace, key string) string {
	t.Helper()
	e, err := k.Get(t.Context(), key, nil)
	if errors.Is(err, client.ErrNotFound) {
		return ""
	}
	if err != nil {
		t.Fatal(err)
	}
	return string(e.Value)
}

func (p *pair) check(when string, want map[string]string) {
	p.t.Helper()
	for key, value := range want {
		for _, k := range []*Keyspace{p.a, p.b} {
			if got := get(p.t, k, key); got != value {
				p.t.Errorf("%s: %s shows %q at %s, want %q", when, k.env.Name, got, key, value)
			}
		}
	}
}

// A premature garbage collection may arrive before this keyspace learns that the
// incarnation was closed. The cell is restored if another keyspace reports CauseClosed.
// With any other cause the removal was a real delete, and it stands.
func TestRenewRestoresOnlyWhenClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for why, want := range map[Cause]string{CauseAge: "", CauseDoubted: "", CauseClosed: "a"} {
			p := newPair(t)
			put(t, p.a, "svc", "a", &client.PutOptions{Ephemeral: true})
			p.run(time.Second)
			p.collect("svc")
			p.run(time.Second)
			next := incA + 1
			p.a.env.Owners.Set(next, Owner{Name: "a"})
			p.b.env.Owners.Set(next, Owner{Name: "a"})
			p.a.Renew(p.now, next, why)
			p.run(time.Second)
			p.check(fmt.Sprintf("cause %v", why), map[string]string{"svc": want})
		}
	})
}

// A key that a client of another node has deleted is not restored.
func TestRenewKeepsDeletesOfPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		want := map[string]string{"deleted": "", "batch/1": "", "batch/2": "", "overwritten and deleted": "", "collected": "a"}
		for key := range want {
			put(t, p.a, key, "a", &client.PutOptions{Ephemeral: true})
		}
		p.run(time.Second)
		p.collect("collected")
		mustDelete(t, p.b, "deleted")
		put(t, p.b, "overwritten and deleted", "b", nil)
		mustDelete(t, p.b, "overwritten and deleted")
		batch := []client.Change{{Verb: client.VerbDelete, Key: "batch/2"}, {Verb: client.VerbDelete, Key: "batch/1"}}
		if _, err := p.b.Update(t.Context(), batch, nil); err != nil {
			t.Fatal(err)
		}
		p.run(time.Second)
		p.a.env.Owners.Set(incA+1, Owner{Name: "a"})
		p.b.env.Owners.Set(incA+1, Owner{Name: "a"})
		p.a.Renew(p.now, incA+1, CauseClosed)
		p.run(time.Second)
		p.check("after the renewal", want)
	})
}

// A key that its owner deletes after a premature garbage collection is not restored.
func TestRenewKeepsOwnDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, ephemeral := newPair(t), &client.PutOptions{Ephemeral: true}
		want := map[string]string{"deleted": "", "rewritten and deleted": "", "kept": "a"}
		for key := range want {
			put(t, p.a, key, "a", ephemeral)
			p.run(time.Second)
			p.collect(key)
			p.run(time.Second)
		}
		mustDelete(t, p.a, "deleted")
		put(t, p.a, "rewritten and deleted", "a", ephemeral)
		mustDelete(t, p.a, "rewritten and deleted")
		p.a.env.Owners.Set(incA+1, Owner{Name: "a"})
		p.b.env.Owners.Set(incA+1, Owner{Name: "a"})
		p.a.Renew(p.now, incA+1, CauseClosed)
		p.run(time.Second)
		p.check("after the renewal", want)
	})
}

// Any later change by the owner takes precedence over a value that was wrongly collected, and
// so does a value from another node that the restored one would hide.
func TestRenewKeepsLaterChanges(t *testing.T) {
	register := client.Change{Verb: client.VerbPut, Value: []byte("old")}
	element := client.Change{Verb: client.VerbSetAdd, Path: []string{"e"}}
	field := client.Change{Verb: client.VerbMapPut, Path: []string{"outer", "inner"}, Value: []byte("old")}
	outer := client.Change{Verb: client.VerbMapPut, Path: []string{"outer"}, Value: []byte("old")}
	for name, tc := range map[string]struct {
		collected, later client.Change
		byPeer, restored bool
	}{
		"put":                    {collected: register, later: client.Change{Verb: client.VerbPut, Value: []byte("new")}},
		"delete":                 {collected: register, later: client.Change{Verb: client.VerbDelete}},
		"add permanently":        {collected: element, later: element},
		"remove the element":     {collected: element, later: client.Change{Verb: client.VerbSetRemove, Path: []string{"e"}}},
		"remove the outer field": {collected: field, later: client.Change{Verb: client.VerbMapRemove, Path: []string{"outer"}}},
		"put over a set":         {collected: element, later: register},
		"put a nested field":     {collected: outer, later: field},
		"peer puts over a set":   {collected: element, later: register, byPeer: true},
		"peer puts outer field":  {collected: field, later: outer, byPeer: true},
		"add another element":    {collected: element, later: client.Change{Verb: client.VerbSetAdd, Path: []string{"ee"}}, restored: true},
		"put another field":      {collected: field, later: client.Change{Verb: client.VerbMapPut, Path: []string{"outer", "other"}}, restored: true},
		"remove another field":   {collected: field, later: client.Change{Verb: client.VerbMapRemove, Path: []string{"out"}}, restored: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPair(t)
				update := func(k *Keyspace, c client.Change, ephemeral bool) {
					c.Key, c.Ephemeral = "k", ephemeral
					if _, err := k.Update(t.Context(), []client.Change{c}, nil); err != nil {
						t.Fatal(err)
					}
					p.run(time.Second)
				}
				update(p.a, tc.collected, true)
				p.collect("k")
				p.run(time.Second)
				writer := p.a
				if tc.byPeer {
					writer = p.b
				}
				update(writer, tc.later, false)
				p.a.env.Owners.Set(incA+1, Owner{Name: "a"})
				if got := p.a.Renew(p.now, incA+1, CauseClosed).Put > 0; got != tc.restored {
					t.Errorf("restored = %v, want %v", got, tc.restored)
				}
			})
		})
	}
}

// Bounded counter quota moves to the next incarnation, unless another process might
// also use it. It moves to a peer before the process exits.
func TestQuotaSurvivesRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for why, want := range map[Cause]int64{CauseAge: 10, CauseDoubted: 0} {
			p := newPair(t)
			if _, err := client.BoundedOf(p.a, "seats").Create(t.Context(), 5, 15); err != nil {
				t.Fatal(err)
			}
			next := incA + 1
			for _, k := range []*Keyspace{p.a, p.b} {
				k.env.Owners.Set(next, Owner{Name: "a"})
			}
			p.a.Renew(p.now, next, why)
			p.run(time.Second)
			wantQuota := func(k *Keyspace, want int64) {
				t.Helper()
				if v, err := k.View(t.Context(), "seats", nil); err != nil || v.Rights != want || v.Number != 15 {
					t.Errorf("cause %v: %s has %+v, %v, want a quota of %d and the value 15", why, k.env.Name, v, err, want)
				}
			}
			wantQuota(p.a, want)
			if got := p.a.TransferQuota(p.now); got != int(want/10) {
				t.Errorf("cause %v: transferred the quota of %d counters", why, got)
			}
			p.run(time.Second)
			wantQuota(p.a, 0)
			wantQuota(p.b, want)
		}
	})
}

// Cause reports why the incarnation can no longer write.
func TestCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for want, end := range map[Cause]func(*pair){
			CauseAge:     func(*pair) {},
			CauseDoubted: func(p *pair) { p.b.Renew(p.now, incA, CauseAge); put(t, p.b, "k", "of another process", nil) },
			CauseClosed:  func(p *pair) { put(t, p.a, "k", "", nil); p.run(time.Second); p.b.CloseInc(p.now, incA) },
		} {
			p := newPair(t)
			end(p)
			p.run(time.Minute)
			if got := p.a.Cause(); got != want {
				t.Errorf("cause %v, want %v", got, want)
			}
		}
	})
}

// After its incarnation was wrongly closed, a node restores its ephemeral cells
// under a new one, whether or not they had already been garbage-collected. Keys that
// were deleted or overwritten by another node are not restored, and no cell of the old
// incarnation remains.
func TestRenew(t *testing.T) {
	for name, cutOff := range map[string]bool{"linked": false, "cut off": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPair(t)
				bound := &client.PutOptions{Ephemeral: true}
				for _, key := range []string{"svc/1", "svc/2", "leader", "gone", "late", "dropped"} {
					put(t, p.a, key, "a", bound)
				}
				put(t, p.a, "plain", "a", nil)
				put(t, p.a, "ttl", "a", &client.PutOptions{Ephemeral: true, TTL: time.Minute})
				mustDelete(t, p.a, "gone")
				p.run(3 * time.Second)
				mustDelete(t, p.b, "late")
				p.run(2 * time.Minute) // long enough for the removal of "late" to be forgotten, and for "ttl" to expire
				p.check("before", map[string]string{"svc/1": "a", "leader": "a", "plain": "a", "late": "", "gone": ""})

				mustDelete(t, p.a, "dropped") // a local delete is final
				p.run(time.Second)
				if cutOff {
					p.cut()
				}
				p.b.env.Owners.Set(incA, Owner{Name: "a", State: crdt.OwnerClosed})
				p.b.CloseInc(p.now, incA)
				if got := get(t, p.b, "svc/1"); got != "" {
					t.Fatalf("shows %q of a closed owner", got)
				}
				put(t, p.b, "leader", "b", nil)
				p.run(20 * time.Second)
				if cutOff {
					if p.lostA != 0 {
						t.Fatal("learned that it was closed while partitioned")
					}
					p.link()
					p.run(20 * time.Second)
				}
				if p.lostA != 1 {
					t.Fatalf("Env.Lost was called %d times, want once", p.lostA)
				}
				if _, err := p.a.Put(t.Context(), "x", nil, nil); !errors.Is(err, client.ErrUnavailable) {
					t.Fatalf("put before renewal: got %v, want ErrUnavailable", err)
				}

				next := crdt.Inc(3 << 22)
				for _, k := range []*Keyspace{p.a, p.b} {
					k.env.Owners.Set(next, Owner{Name: "a"})
				}
				p.a.env.SetInc(next)
				got := p.a.Renew(p.now, next, CauseAge)
				if want := (Renewal{Put: 2, Superseded: 1}); got.Put != want.Put || got.Superseded != want.Superseded {
					t.Errorf("renewal: got %+v, want %+v", got, want)
				}
				p.run(20 * time.Second)
				p.check("after", map[string]string{
					"svc/1": "a", "svc/2": "a", "leader": "b", "plain": "a", "gone": "", "late": "", "ttl": "", "dropped": "",
				})
				put(t, p.a, "x", "1", nil)
				p.run(time.Second)
				p.check("written again", map[string]string{"x": "1"})
				for _, k := range []*Keyspace{p.a, p.b} {
					if cells := k.lifetimes.ownedBy(incA); len(cells) != 0 {
						t.Errorf("%s: %d cells of the closed incarnation are left", k.env.Name, len(cells))
					}
				}
			})
		})
	}
}

// A process that renews its incarnation voluntarily keeps its ephemeral cells, even
// after the old incarnation is closed.
func TestRenewWithoutClosing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		put(t, p.a, "svc", "a", &client.PutOptions{Ephemeral: true})
		put(t, p.a, "deleted", "a", &client.PutOptions{Ephemeral: true})
		p.run(3 * time.Second)
		mustDelete(t, p.b, "deleted")
		p.run(time.Second)
		next := crdt.Inc(3 << 22)
		for _, k := range []*Keyspace{p.a, p.b} {
			k.env.Owners.Set(next, Owner{Name: "a"})
		}
		if got := p.a.Renew(p.now, next, CauseAge); got.Put != 1 {
			t.Errorf("got %+v, want one cell put again: the other was deleted", got)
		}
		for _, k := range []*Keyspace{p.a, p.b} {
			k.env.Owners.Set(incA, Owner{Name: "a", State: crdt.OwnerClosed})
			k.CloseInc(p.now, incA)
		}
		p.run(20 * time.Second)
		p.check("after", map[string]string{"svc": "a", "deleted": ""})
	})
}

// A process that starts with its clock years behind gets an incarnation below the
// horizon. After it renews, the writes that it acknowledged before contacting a peer
// still reach the other replicas, coexist with their values, and can be deleted by
// them.
func TestBornBelowTheHorizon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.cut()
		horizon := crdt.NewClock()
		horizon.Set(0, crdt.Entry{Prefix: uint64(incB)}) // the horizon that b's cluster has agreed on
		p.b = Open("ks", p.b.env, storage.KeyspaceState{Clock: horizon}, p.now)
		put(t, p.b, "both", "b", nil)
		for _, key := range []string{"plain", "both"} {
			put(t, p.a, key, "a", nil)
		}
		put(t, p.a, "bound", "a", &client.PutOptions{Ephemeral: true})
		add := func(n int64) {
			t.Helper()
			if _, err := p.a.Update(t.Context(), []client.Change{{Verb: client.VerbCounterAdd, Key: "count", N: n}}, nil); err != nil {
				t.Fatal(err)
			}
		}
		add(2)
		add(3)
		seats := client.BoundedOf(p.a, "seats")
		if _, err := seats.Create(t.Context(), 0, 10); err != nil {
			t.Fatal(err)
		}
		if _, err := seats.Add(t.Context(), -3); err != nil {
			t.Fatal(err)
		}
		p.link()
		p.run(time.Second)
		if p.lostA != 1 || !p.a.TooOld() || p.a.Horizon() != incB {
			t.Fatalf("Env.Lost was called %d times, TooOld is %v, the horizon is %v", p.lostA, p.a.TooOld(), p.a.Horizon())
		}
		next := crdt.Inc(3 << 22)
		for _, k := range []*Keyspace{p.a, p.b} {
			k.env.Owners.Set(next, Owner{Name: "a"})
		}
		if got := p.a.Renew(p.now, next, CauseDoubted); got.Put != 6 {
			t.Errorf("renewal: got %+v, want 6 cells written again", got)
		}
		p.a.env.Owners.Set(incA, Owner{Name: "a", State: crdt.OwnerClosed})
		p.a.CloseInc(p.now, incA)
		add(1)
		p.run(20 * time.Second)
		p.check("after", map[string]string{"plain": "a", "bound": "a"})
		for _, k := range []*Keyspace{p.a, p.b} {
			e, err := k.Get(t.Context(), "both", &client.GetOptions{Siblings: true})
			if err != nil || len(e.Siblings) != 1 {
				t.Errorf("%s: %+v, %v, want the values of both", k.env.Name, e, err)
			}
			if v, err := k.View(t.Context(), "count", nil); err != nil || v.Number != 6 {
				t.Errorf("%s: the counter is %+v, %v, want 6", k.env.Name, v, err)
			}
			if v, err := k.View(t.Context(), "seats", nil); err != nil || v.Number != 7 || k == p.a && v.Rights != 7 {
				t.Errorf("%s: the bounded counter is %+v, %v, want 7", k.env.Name, v, err)
			}
			if k.Rejected() != 0 {
				t.Errorf("%s rejected %d values", k.env.Name, k.Rejected())
			}
		}
		mustDelete(t, p.b, "plain")
		p.run(5 * time.Second)
		p.check("deleted", map[string]string{"plain": ""})
	})
}
