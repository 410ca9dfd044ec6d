package replica

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/machine"
)

// A read on any member sees every write that completed on any member before it started.
func TestReadsAreLinearizable(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		for i := range 9 {
			want := fmt.Sprint(i)
			mustDo(t, r.members[i%3], put("key", []byte(want)))
			for _, m := range r.members {
				v, err := m.Read(t.Context())
				if err != nil || valueAt(v, "key") != want {
					t.Fatalf("%s reads %q after %q: %v", m.node, valueAt(v, "key"), want, err)
				}
			}
		}
	})
}

// Reads share rounds, but never join a round that has already started, because its
// index may predate a write.
func TestReadsShareRounds(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		leader := r.leader()
		m := r.followers(leader)[0]
		mustDo(t, leader, put("key", []byte("old")))
		release := make(chan struct{})
		r.intercept(func(_ *member, kind calls.Kind, deliver func() ([]byte, error)) ([]byte, error) {
			answer, err := deliver() // get the index now, and delay the response
			if kind == CallReadIndex {
				<-release
			}
			return answer, err
		})
		type got struct {
			value string
			err   error
		}
		read := func(n int) chan got {
			c := make(chan got, n)
			for range n {
				go func() {
					v, err := m.Read(t.Context())
					if err != nil {
						c <- got{err: err}
						return
					}
					c <- got{valueAt(v, "key"), nil}
				}()
			}
			synctest.Wait()
			return c
		}
		calledBefore := r.callCount()
		early := read(1)
		mustDo(t, leader, put("key", []byte("new")))
		late := read(1000)
		close(release)
		if g := <-early; g.err != nil {
			t.Fatal(g.err)
		}
		for range cap(late) {
			if g := <-late; g.err != nil || g.value != "new" {
				t.Fatalf("read %q after \"new\" was written: %v", g.value, g.err)
			}
		}
		if n := r.callCount() - calledBefore; n > 10 {
			t.Errorf("%d calls for 1,001 reads", n)
		}
	})
}

// A replica without a majority serves no reads, even a leader that has not noticed the
// partition yet.
func TestReadWithoutMajority(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		old := r.leader()
		mustDo(t, old, put("key", []byte("old")))
		r.isolate(old, true)
		r.intercept(func(to *member, _ calls.Kind, deliver func() ([]byte, error)) ([]byte, error) {
			if to == old {
				return nil, calls.ErrNotSent
			}
			return deliver()
		})
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond) // too short for the old leader to step down
		defer cancel()
		if _, err := old.Read(ctx); !errors.Is(err, ErrNoLeader) {
			t.Errorf("the old leader's read: %v, want ErrNoLeader", err)
		}
		next := r.leader(r.followers(old)...)
		mustDo(t, next, put("key", []byte("new")))
		if v, err := next.Read(t.Context()); err != nil || valueAt(v, "key") != "new" {
			t.Errorf("the new leader reads %q, %v", valueAt(v, "key"), err)
		}
		r.isolate(old, false)
		r.intercept(nil)
		if v, err := old.Read(t.Context()); err != nil || valueAt(v, "key") != "new" {
			t.Errorf("after the partition healed, the old leader reads %q, %v", valueAt(v, "key"), err)
		}
	})
}

// AwaitClaim returns when the claim is granted, and when its session ends.
func TestAwaitClaim(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		leader := r.leader()
		m := r.followers(leader)[0]
		var leases []machine.LeaseID
		var claims []machine.ClaimID
		var index uint64
		for range 3 {
			lease := mustDo(t, leader, &machine.Grant{TTL: 60_000}).Lease
			id := machine.ClaimID{Session: lease}
			leases, claims = append(leases, lease), append(claims, id)
			index = mustDo(t, leader, &machine.Acquire{Name: "lock", Claim: id, Mode: machine.Exclusive}).Index
		}
		type end struct {
			holder machine.Holder
			err    error
		}
		ends := make([]chan end, 3)
		for i, id := range claims {
			ends[i] = make(chan end, 1)
			go func() {
				h, err := m.AwaitClaim(t.Context(), index, "lock", id)
				ends[i] <- end{h, err}
			}()
		}
		synctest.Wait()
		if e := <-ends[0]; e.err != nil || e.holder.Token == 0 {
			t.Errorf("first claim: %+v", e)
		}
		mustDo(t, leader, &machine.Revoke{ID: leases[1]})
		if e := <-ends[1]; !errors.Is(e.err, machine.ErrLeaseNotFound) {
			t.Errorf("claim whose session ended: %+v, want ErrLeaseNotFound", e)
		}
		synctest.Wait()
		select {
		case e := <-ends[2]:
			t.Errorf("last claim returned while the lock is held: %+v", e)
		default:
		}
		mustDo(t, leader, &machine.Revoke{ID: leases[0]})
		if e := <-ends[2]; e.err != nil || e.holder.Token == 0 {
			t.Errorf("last claim: %+v", e)
		}
	})
}

// A round waits for the previous one so that reads can share it, but only for
// roundStagger, because the leader may be far away.
func TestRoundsOverlapWhenSlow(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		leader := r.leader()
		m := r.followers(leader)[0]
		mustDo(t, leader, put("key", []byte("value")))
		release := make(chan struct{})
		var asked atomic.Int32
		r.intercept(func(_ *member, kind calls.Kind, deliver func() ([]byte, error)) ([]byte, error) {
			if kind == CallReadIndex {
				asked.Add(1)
				<-release
			}
			return deliver()
		})
		done := make(chan error, 3)
		for i, want := range []int32{1, 1, 1} {
			go func() {
				_, err := m.Read(t.Context())
				done <- err
			}()
			if synctest.Wait(); asked.Load() != want {
				t.Fatalf("%d rounds with %d reads, want %d", asked.Load(), i+1, want)
			}
		}
		time.Sleep(roundStagger)
		if synctest.Wait(); asked.Load() != 2 {
			t.Errorf("%d rounds when the first one is late, want 2", asked.Load())
		}
		close(release)
		for range cap(done) {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	})
}
