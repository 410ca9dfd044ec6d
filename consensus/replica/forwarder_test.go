package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/author"
)

// Concurrent commands at a follower are applied once each, with their own results and authors.
func TestBundledCommands(t *testing.T) {
	const clients, rounds = 16, 8
	for _, tt := range []struct {
		name        string
		olderLeader bool
		loseEvery   int64 // 0 means that no response is lost
	}{
		{name: "healthy"},
		{name: "lost responses", loseEvery: 5},
		{name: "older leader", olderLeader: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			run(t, 3, func(t *testing.T, r *testCluster) {
				leader := r.leader()
				follower := r.followers(leader)[0]
				r.rejectBundles.Store(tt.olderLeader)
				var responses atomic.Int64
				r.intercept(func(_ *member, kind calls.Kind, deliver func() ([]byte, error)) ([]byte, error) {
					time.Sleep(time.Millisecond) // makes the calls overlap
					answer, err := deliver()
					if kind == CallPropose && tt.loseEvery > 0 && responses.Add(1)%tt.loseEvery == 0 {
						return nil, calls.ErrLost
					}
					return answer, err
				})
				if _, _, err := leader.Follow(leader.Status().Revision, func(_ machine.Revision, changes []*machine.Change, by author.Author) {
					if len(changes) > 0 && changes[0].Key() != by.Client {
						t.Errorf("key %s was written by %+v", changes[0].Key(), by)
					}
				}); err != nil {
					t.Fatal(err)
				}
				var wg sync.WaitGroup
				for i := range clients {
					wg.Go(func() {
						key := fmt.Sprint("client", i)
						ctx := author.With(t.Context(), author.Author{Client: key})
						for round := range uint64(rounds) {
							d, err := follower.Do(ctx, put(key, nil), machine.Request{})
							if e := leader.View().Get(key); err != nil || e == nil || e.Version != round+1 || e.Mod != d.Revision {
								t.Errorf("%s, round %d: got revision %d, error %v and entry %+v", key, round, d.Revision, err, e)
							}
						}
					})
				}
				wg.Wait()
				if n := r.bundles.Load(); n == 0 || tt.olderLeader && n > clients {
					t.Errorf("the follower has sent %d bundles", n)
				}
			})
		})
	}
}

// bundleOf returns a bundle of the given encoded commands for the follower to send.
func bundleOf(t *testing.T, follower, leader *member, commands ...[]byte) (b *bundle) {
	t.Helper()
	f := &follower.forwarder
	f.concurrent, f.leader, f.responded = true, leader.node, time.Now()
	for _, cmd := range commands {
		if b, _ = f.start(leader.node, follower.group.Term(), true, author.Author{}, cmd); b == nil {
			t.Fatal("the command was not bundled")
		}
	}
	return b
}

// Neither a malformed command nor one whose key is reserved affects the rest of its bundle.
func TestCommandsOfBundleAreIndependent(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		leader := r.leader()
		follower := r.followers(leader)[0]
		if err := follower.Reserve(t.Context(), put("reserved", nil), machine.Request{Client: "script", Number: 1}, time.Second); err != nil {
			t.Fatal(err)
		}
		b := bundleOf(t, follower, leader, encoded(t, put("reserved", nil)), []byte("no command"), encoded(t, put("free", nil)))
		follower.sendBundle(t.Context(), b)
		for i, want := range []error{errDeferred, group.ErrNotApplied, nil} {
			if _, err := b.await(t.Context(), i); !errors.Is(err, want) {
				t.Errorf("command %d: got error %v, want %v", i, err, want)
			}
		}
		if v := leader.View(); v.Get("reserved") != nil || v.Get("free") == nil {
			t.Errorf("got the entries %+v and %+v, want only the second", v.Get("reserved"), v.Get("free"))
		}
	})
}

// A command in a bundle cannot be withdrawn. After a failure, commands therefore travel alone, and
// a caller that gives up learns that its command was not sent.
func TestBundlesStopWhenLeaderIsUnreachable(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		leader := r.leader()
		follower := r.followers(leader)[0]
		r.intercept(func(*member, calls.Kind, func() ([]byte, error)) ([]byte, error) { return nil, calls.ErrNotSent })
		cmd := encoded(t, put("key", nil))
		b := bundleOf(t, follower, leader, cmd, cmd)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := b.await(canceled, 0); !errors.Is(err, group.ErrUnknownOutcome) {
			t.Errorf("got error %v, want an unknown outcome", err)
		}
		follower.sendBundle(t.Context(), b)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := follower.Do(ctx, put("key", nil), machine.Request{}); !errors.Is(err, group.ErrNotApplied) || r.bundles.Load() != 1 {
			t.Errorf("got error %v and %d bundles, want a command that was neither applied nor bundled", err, r.bundles.Load())
		}
	})
}
