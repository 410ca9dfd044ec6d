package keyspace

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/storage"
)

// linkedPair opens a keyspace in two environments. The function exchange delivers all frames
// between the two replicas.
func linkedPair(t *testing.T, envA, envB *Env) (a, b *Keyspace, exchange func()) {
	a, b = Open("ks", envA, storage.KeyspaceState{}, time.Now()), Open("ks", envB, storage.KeyspaceState{}, time.Now())
	a.LinkUp(time.Now(), envB.Self, gossip.RoleDirect)
	b.LinkUp(time.Now(), envA.Self, gossip.RoleDirect)
	move := func(from, to *Keyspace) bool {
		frame, ok := from.NextFrame(time.Now(), to.env.Self, nil, 64<<10)
		if ok {
			if err := to.Step(time.Now(), from.env.Self, frame); err != nil {
				t.Fatal(err)
			}
		}
		return ok
	}
	exchange = func() {
		for move(a, b) || move(b, a) {
		}
	}
	exchange()
	return a, b, exchange
}

// A boundStore counts its commits, and records the clock's bound in them.
type boundStore struct {
	storage.Store
	commits atomic.Int64
	bound   atomic.Uint64
}

func (s *boundStore) Commit(_ context.Context, b storage.Batch) error {
	s.commits.Add(1)
	s.bound.Store(max(s.bound.Load(), uint64(b.HLCBound)))
	return nil
}

// A peer's write costs one commit, which also lets a local write proceed without waiting for the disk.
func TestReceivedWriteCostsOneCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, env := new(boundStore), dueEnv("b", incB)
		env.Writer = storage.NewWriter(store, &storage.WriterOptions{Gather: 80 * time.Millisecond})
		go env.Writer.Run(t.Context())
		a, b, exchange := linkedPair(t, dueEnv("a", incA), env)
		put(t, a, "k", "v", nil)
		exchange()
		for range 60 {
			if _, due := env.Clock.NextExtend(time.Now()); due {
				t.Fatal("the clock's bound needs a commit of its own")
			}
			time.Sleep(50 * time.Millisecond)
		}
		if err := env.Clock.ExtendAt(t.Context(), time.Now(), env.Writer); err != nil { // as a write does first
			t.Fatal(err)
		}
		if n := store.commits.Load(); n != 1 || !env.Clock.Covered(time.Now()) {
			t.Errorf("%d commits, want one that covers the next timestamp", n)
		}

		time.Sleep(boundAhead)
		stored := crdt.HLC(store.bound.Load())
		put(t, b, "later", "v", nil)
		if now := crdt.HLC(store.bound.Load()); now == stored || now < env.Clock.Last() {
			t.Errorf("issued %v, but the bound on disk is %v", env.Clock.Last(), now)
		}
	})
}
