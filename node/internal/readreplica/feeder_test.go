package readreplica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/storage"
)

type noopWaker struct{}

func (noopWaker) Wake(string, gossip.PeerID) {}

func openTestMirror(t *testing.T) *keyspace.Keyspace {
	t.Helper()
	env := &keyspace.Env{
		Name: "n", Inc: 1 << 22, Self: "n/1", Clock: keyspace.NewClock(0), Owners: keyspace.NewOwners(), Waker: noopWaker{},
		Closed: func([]crdt.Inc) {}, Logger: slog.New(slog.DiscardHandler),
	}
	ks, err := keyspace.OpenMirror("ks~strong#1", 77, env, storage.KeyspaceState{}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return ks
}

// A fakeSource is a source whose state machine the test drives. It is its own changeStream.
type fakeSource struct {
	t      *testing.T
	leads  atomic.Bool
	stream chan any // results for Next: a []*machine.Change or an error

	mu     sync.Mutex // protects the fields below
	m      *machine.Machine
	follow int // number of calls of Follow
}

func newFakeSource(t *testing.T) *fakeSource {
	s := &fakeSource{t: t, m: machine.New(), stream: make(chan any, 100)}
	s.leads.Store(true)
	return s
}

func (s *fakeSource) Leads(context.Context) bool { return s.leads.Load() }
func (s *fakeSource) Close()                     {}

func (s *fakeSource) View() *machine.View {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m.View()
}

func (s *fakeSource) follows() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.follow
}

func (s *fakeSource) Follow() (*machine.View, changeStream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.follow++
	return s.m.View(), s
}

func (s *fakeSource) Next(ctx context.Context) ([]*machine.Change, error) {
	select {
	case x := <-s.stream:
		if err, ok := x.(error); ok {
			return nil, err
		}
		return x.([]*machine.Change), nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// put applies a write to the state machine and returns its changes, without streaming them.
func (s *fakeSource) put(key string) []*machine.Change {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	cmd, err := (&machine.Command{Body: &machine.Txn{Then: []machine.Op{&machine.Put{Key: key, Value: []byte("v")}}}}).AppendBinary(nil)
	if err != nil {
		s.t.Fatal(err)
	}
	return s.m.Apply(s.m.View().Status().Applied+1, cmd).Changes
}

func TestFeeder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ks, src := openTestMirror(t), newFakeSource(t)
		src.put("before")
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- (&feeder{ks, src, slog.New(slog.DiscardHandler), time.Now}).run(ctx) }()
		at := func(what string, seq uint64, follows int) {
			t.Helper()
			synctest.Wait()
			if got, n := ks.MirrorPosition().Seq, src.follows(); got != seq || n != follows {
				t.Fatalf("%s: at change %d after %d full states, want %d after %d", what, got, n, seq, follows)
			}
		}
		at("the state", 1, 1)
		src.stream <- src.put("k")
		src.stream <- append(src.put("k"), src.put("l")...)
		at("changes", 4, 1)
		src.put("lost")
		src.stream <- machine.ErrCompacted
		at("behind the history", 5, 2)
		src.put("lost")
		src.stream <- fmt.Errorf("feed: %w", client.ErrOverloaded)
		at("the disk is slow", 5, 2)
		time.Sleep(feedRetryDelay)
		at("after a pause", 6, 3)

		synctest.Sleep(announceInterval)
		p := ks.MirrorPosition()
		if age := time.Since(p.AsOf); p.Revision != 7 || p.Behind != 0 || age > announceInterval {
			t.Errorf("announced: %+v, %s old", p, age)
		}
		src.leads.Store(false)
		time.Sleep(10 * time.Second)
		if age := time.Since(ks.MirrorPosition().AsOf); age < 9*time.Second {
			t.Errorf("a follower announced the position %s ago", age)
		}
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("ended with %v", err)
		}
	})
}

func TestFeederStopsWhenClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ks, src := openTestMirror(t), newFakeSource(t)
		src.stream <- replica.ErrWatchClosed
		if err := (&feeder{ks, src, slog.New(slog.DiscardHandler), time.Now}).run(t.Context()); !errors.Is(err, replica.ErrWatchClosed) {
			t.Errorf("the replica closed: %v", err)
		}
		if err := ks.Drop()(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := (&feeder{ks, src, slog.New(slog.DiscardHandler), time.Now}).run(t.Context()); !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("the mirror was dropped: %v", err)
		}
	})
}

// Users alert on a mirror's age, so the age must not depend on the rate of writes.
func TestIdleMirrorStaysCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ks, src := openTestMirror(t), newFakeSource(t)
		go (&feeder{ks, src, slog.New(slog.DiscardHandler), time.Now}).run(t.Context())
		for range 200 {
			synctest.Sleep(100 * time.Millisecond)
			if age := time.Since(ks.MirrorPosition().AsOf); age >= time.Second {
				t.Fatalf("the mirror is %v old, want less than a second", age)
			}
		}
	})
}
