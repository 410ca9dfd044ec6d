package replica

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/storage"
)

// A command submitted to any member is applied once, and is visible on that member at
// its index.
func TestEveryMemberAcceptsCommands(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		for i, m := range r.members {
			before := m.View().Status().Applied
			d := mustDo(t, m, put("key", []byte(m.node)))
			v, err := m.ViewAt(t.Context(), d.Index)
			if err != nil {
				t.Fatal(err)
			}
			if valueAt(v, "key") != m.node || d.Index != uint64(2*i+2) || before > uint64(2*i) { // each put follows a note of its author
				t.Errorf("%s sees %q at %d", m.node, valueAt(v, "key"), d.Index)
			}
		}
	})
}

// When a response is lost, the command is retried, and the state machine detects the
// duplicate.
func TestLostAnswer(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		follower := r.followers(r.leader())[0]
		lost := 0
		r.intercept(func(_ *member, kind calls.Kind, deliver func() ([]byte, error)) ([]byte, error) {
			answer, err := deliver()
			if kind == CallPropose && lost < 2 {
				lost++
				return nil, calls.ErrLost
			}
			return answer, err
		})
		d := mustDo(t, follower, put("key", []byte("x")))
		if lost != 2 || !d.Duplicate {
			t.Errorf("%d answers were lost, duplicate %v", lost, d.Duplicate)
		}
		v, err := follower.Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if e := v.Get("key"); e == nil || e.Version != 1 {
			t.Errorf("applied as %+v, want once", e)
		}
	})
}

// When every attempt fails until the deadline, the error says whether the command may
// have been applied.
func TestOutcomeWithoutAnswer(t *testing.T) {
	for _, tt := range []struct {
		name     string
		err      error // returned by every RPC
		reaches  bool  // the RPC reaches the leader before it fails
		want     error
		excluded error
	}{
		{"not sent", calls.ErrNotSent, false, group.ErrNotApplied, group.ErrUnknownOutcome},
		{"overloaded", calls.ErrOverloaded, false, group.ErrNotApplied, group.ErrUnknownOutcome},
		{"refused: no leader", Absent(), false, ErrNoLeader, group.ErrUnknownOutcome},
		{"request lost", calls.ErrLost, false, group.ErrUnknownOutcome, group.ErrNotApplied},
		{"response lost", calls.ErrLost, true, group.ErrUnknownOutcome, group.ErrNotApplied},
	} {
		t.Run(tt.name, func(t *testing.T) {
			run(t, 3, func(t *testing.T, r *testCluster) {
				leader := r.leader()
				follower := r.followers(leader)[0]
				r.intercept(func(_ *member, _ calls.Kind, deliver func() ([]byte, error)) ([]byte, error) {
					if tt.reaches {
						_, _ = deliver() // deliver the request and drop the response
					}
					return nil, tt.err
				})
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				begin := time.Now()
				_, err := follower.Do(ctx, put("key", nil), machine.Request{})
				if !errors.Is(err, tt.want) || errors.Is(err, tt.excluded) {
					t.Errorf("%v, want %v and not %v", err, tt.want, tt.excluded)
				}
				if took := time.Since(begin); took > time.Second {
					t.Errorf("Do took %v", took)
				}
				r.intercept(nil)
				if got := leader.View().Status().Applied > 0; got != tt.reaches {
					t.Errorf("applied: %v", got)
				}
			})
		})
	}
}

// Do fails without retrying if the leader's disk is full and no other voter took over.
func TestFullLeader(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		r.intercept(func(*member, calls.Kind, func() ([]byte, error)) ([]byte, error) {
			return nil, toRefusal(errors.Join(group.ErrNotApplied, group.ErrOverloaded, storage.ErrFull))
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := r.followers(r.leader())[0].Do(ctx, put("key", nil), machine.Request{})
		if !errors.Is(err, storage.ErrFull) || !errors.Is(err, group.ErrNotApplied) || ctx.Err() != nil {
			t.Errorf("got %v, want %v before the deadline", err, storage.ErrFull)
		}
	})
}

// A member that is not the leader returns a leader hint, which the next attempt
// follows.
func TestHint(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		leader := r.leader()
		asker, other := r.followers(leader)[0], r.followers(leader)[1]
		var asked []string
		first := true
		r.intercept(func(to *member, kind calls.Kind, deliver func() ([]byte, error)) ([]byte, error) {
			asked = append(asked, to.node)
			if first { // pretend that leadership has just moved; the other follower hints back
				first = false
				return nil, toRefusal(&group.NotLeaderError{Leader: group.Server{ID: other.addr, Addr: other.addr}})
			}
			return deliver()
		})
		mustDo(t, asker, put("key", nil))
		if want := []string{leader.node, other.node, leader.node}; !slices.Equal(asked, want) {
			t.Errorf("asked %v, want %v", asked, want)
		}
	})
}

// Malformed RPCs are rejected and never reach the log, where they would halt every
// replica.
func TestMalformedCalls(t *testing.T) {
	run(t, 1, func(t *testing.T, r *testCluster) {
		m := r.members[0]
		for _, tt := range []struct {
			kind calls.Kind
			body string
		}{
			{CallPropose, ""}, {CallPropose, "no command"}, {CallReadIndex, "1234567"}, {CallKeepAlive, "1234567"}, {CallKeepAlive, "123456789"}, {99, ""},
		} {
			var ref *calls.Refusal
			if _, err := m.Serve(t.Context(), tt.kind, []byte(tt.body)); !errors.As(err, &ref) {
				t.Errorf("call %d %q: %v, want a refusal", tt.kind, tt.body, err)
			}
		}
		if n := len(m.log.entries()); n != 0 {
			t.Errorf("%d entries in the log", n)
		}
	})
}

// KeepAlive on any member reports that another client has revoked the lease.
func TestSessionEndedByAnother(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		id := mustDo(t, r.members[0], &machine.Grant{TTL: 10_000}).Lease
		for _, m := range r.members {
			if ttl, err := m.KeepAlive(t.Context(), id); err != nil || ttl != 10*time.Second {
				t.Errorf("%s: got %v, %v; want 10s", m.node, ttl, err)
			}
		}
		mustDo(t, r.members[1], &machine.Revoke{ID: id})
		for _, m := range r.members {
			if ttl, err := m.KeepAlive(t.Context(), id); !errors.Is(err, machine.ErrLeaseNotFound) {
				t.Errorf("%s, once the session has ended: got %v, %v", m.node, ttl, err)
			}
		}
	})
}

// A silent is a Caller for which one node handles requests but never responds.
type silent struct {
	*testCluster
	node string
}

func (s silent) Call(ctx context.Context, node, name string, kind calls.Kind, body []byte) ([]byte, error) {
	answer, err := s.testCluster.Call(ctx, node, name, kind, body)
	if node != s.node {
		return answer, err
	}
	<-ctx.Done()
	return nil, calls.ErrLost
}

// Calls stop waiting for a partitioned leader as soon as another is elected. A command
// that the old leader applied is not applied again.
func TestSilentLeaderIsReplaced(t *testing.T) {
	t.Run("at once", func(t *testing.T) { testSilentLeader(t, false) })
	t.Run("after the same leader was rediscovered", func(t *testing.T) { testSilentLeader(t, true) })
}

func testSilentLeader(t *testing.T, flaps bool) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		old := r.leader()
		others := r.followers(old)
		var work sync.WaitGroup
		for _, m := range others {
			m.cfg.Calls = silent{r, old.node}
			work.Go(func() {
				if d := mustDo(t, m, put(m.node, nil)); !d.Duplicate {
					t.Errorf("%s: the command was applied again", m.node)
				}
			})
			work.Go(func() {
				if _, err := m.Read(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(100 * time.Millisecond) // virtual time: the leader handles all calls without responding
		if flaps {
			r.isolate(others[0], true)
			for others[0].Group().Leader().ID != "" {
				time.Sleep(time.Millisecond)
			}
			r.isolate(others[0], false)
			for others[0].Group().Leader().ID == "" {
				time.Sleep(time.Millisecond)
			}
		}
		r.isolate(old, true)
		defer r.isolate(old, false)
		r.leader(others...)
		led := time.Now()
		work.Wait()
		if late := time.Since(led); late > 200*time.Millisecond {
			t.Errorf("calls returned %v after the new leader was elected", late)
		}
	})
}
