package peers

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/storage"
)

// oneKeyspace is a Handler that only implements Lookup.
type oneKeyspace struct {
	Handler
	ks *keyspace.Keyspace
}

func (h oneKeyspace) Lookup(string) *keyspace.Keyspace { return h.ks }

type noWaker struct{}

func (noWaker) Wake(string, gossip.PeerID) {}

// Frames of an anti-entropy round bypass the pacer, which would otherwise delay an
// initial sync by one slot per reply. Ops and announcements are paced.
func TestAntiEntropyBypassesPacer(t *testing.T) {
	now := time.Now()
	open := func(name string, inc crdt.Inc) *keyspace.Keyspace {
		env := &keyspace.Env{
			Name: name, Inc: inc, Self: gossip.PeerID(name), Clock: keyspace.NewClock(0), Owners: keyspace.NewOwners(),
			Waker: noWaker{}, Closed: func([]crdt.Inc) {}, Logger: slog.New(slog.DiscardHandler),
		}
		return keyspace.Open("data", env, storage.KeyspaceState{}, now)
	}
	a, b := open("a", 1<<22), open("b", 2<<22)
	for i := range 1000 {
		if _, err := a.Put(t.Context(), fmt.Sprint(i), make([]byte, 1000), nil); err != nil {
			t.Fatal(err)
		}
	}
	h := oneKeyspace{ks: a}
	p := NewPeer(new(mesh.Link))
	p.ID = "b"
	check := func(when string, want bool) {
		t.Helper()
		if got := p.bypassesPacer(h); got != want {
			t.Errorf("%s: bypassesPacer = %v", when, got)
		}
	}
	check("no dirty keyspace", true)
	p.Announce()
	check("an announcement", false)
	p.interestDue.Store(false)
	p.markDirty("data")
	check("no link", false)
	a.LinkUp(now, "b", gossip.RoleDirect)
	b.LinkUp(now, "a", gossip.RoleDirect)
	check("no anti-entropy round", false)

	move := func(from *keyspace.Keyspace, to gossip.PeerID, dest *keyspace.Keyspace, name gossip.PeerID) bool {
		frame, ok := from.NextFrame(now, to, nil, MaxFrame)
		if ok {
			if err := dest.Step(now, name, frame); err != nil {
				t.Fatal(err)
			}
		}
		return ok
	}
	bypassed := 0
	for range 100 {
		now = now.Add(50 * time.Millisecond)
		a.Tick(now)
		b.Tick(now)
		for moved := true; moved; {
			moved = move(a, "b", b, "a")
			moved = move(b, "a", a, "b") || moved
			if p.bypassesPacer(h) {
				bypassed++
			}
		}
	}
	if info, _ := b.Info(t.Context()); info.Keys != 1000 || bypassed < 5 {
		t.Errorf("b has %d keys and the pacer was bypassed %d times, want 1000 and at least 5", info.Keys, bypassed)
	}
	check("after the anti-entropy round", false)
}
