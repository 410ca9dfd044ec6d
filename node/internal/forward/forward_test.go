package forward

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/role"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// A call fails over from a replica that hangs or has no quorum, if that is safe. Later calls
// try that replica last.
func TestFailover(t *testing.T) {
	hangs := func(ctx context.Context) error {
		<-ctx.Done()
		return client.ErrUnknownOutcome
	}
	noQuorum := func(ctx context.Context) error { return client.ErrNoQuorum }
	for _, c := range []struct {
		name   string
		policy retryPolicy
		first  func(context.Context) error
		asked  []string
		err    error
	}{
		{"a read", shortRead, hangs, []string{"a", "b"}, nil},
		{"an idempotent write", idempotentWrite, hangs, []string{"a", "b"}, nil},
		{"a write that could take effect twice", plainWrite, hangs, []string{"a"}, client.ErrUnknownOutcome},
		{"a write that a replica rejects for lack of a quorum", plainWrite, noQuorum, []string{"a", "b"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newWithTwoReplicas()
				var asked []string
				op := func(ctx context.Context, conn *peerConn) error {
					if conn.peer == "b" {
						asked = append(asked, "b")
						return nil
					}
					asked = append(asked, "a")
					return c.first(ctx)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if err := f.try(ctx, "ks", c.policy, op); !errors.Is(err, c.err) || !slices.Equal(asked, c.asked) {
					t.Errorf("asked %v: %v, want %v", asked, err, c.asked)
				}
				if got := f.Candidates("ks"); !slices.Equal(got, []string{"b", "a"}) {
					t.Errorf("candidates for the next call = %v, want [b a]", got)
				}
			})
		})
	}
}

// A server that is down must not hide the answer of a live one, whichever is tried last.
func TestNoQuorumOutranksUnreachable(t *testing.T) {
	noQuorum, down, unknown := client.ErrNoQuorum, client.ErrUnavailable, client.ErrUnknownOutcome
	for _, c := range []struct {
		name                string
		policy              retryPolicy
		delay               time.Duration // of each answer
		first, second, want error
	}{
		{"live server first", idempotentWrite, 0, noQuorum, down, noQuorum},
		{"live server last", idempotentWrite, 0, down, noQuorum, noQuorum},
		{"at the deadline", plainWrite, 6 * time.Second, noQuorum, down, noQuorum},
		{"hedged read", longRead, AttemptTimeout + time.Second, noQuorum, down, noQuorum},
		{"unknown outcome first", idempotentWrite, 0, unknown, noQuorum, unknown},
		{"unknown outcome last", idempotentWrite, 0, noQuorum, unknown, unknown},
		{"unknown outcome of a plain write", plainWrite, 0, noQuorum, unknown, unknown},
		{"overloaded server first", shortRead, 0, client.ErrOverloaded, noQuorum, client.ErrOverloaded},
		{"overloaded server, then a dead one", shortRead, 0, client.ErrOverloaded, client.ErrDraining, client.ErrDraining},
		{"overloaded server last", shortRead, 0, noQuorum, client.ErrOverloaded, client.ErrOverloaded},
		{"a result", plainWrite, 0, noQuorum, client.ErrConflict, client.ErrConflict},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newWithTwoReplicas()
				answers := map[string]error{"a": c.first, "b": c.second}
				call := func(_ context.Context, conn *peerConn) error {
					time.Sleep(c.delay)
					return answers[conn.peer]
				}
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				var err error
				if c.policy == longRead {
					_, err = f.hedge(ctx, "ks", nil, func(ctx context.Context, conn *peerConn) (client.Reply, error) {
						return client.Reply{}, call(ctx, conn)
					})
				} else {
					err = f.try(ctx, "ks", c.policy, call)
				}
				if !errors.Is(err, c.want) || errors.Is(err, unknown) != (c.want == unknown) {
					t.Errorf("got %v, want %v", err, c.want)
				}
			})
		})
	}
}

// The rejection of a retry does not show that the first attempt had no effect, so callers must not be able to act on it.
func TestUnknownOutcomeHidesALaterRejection(t *testing.T) {
	for _, rejection := range []error{client.ErrNoKeyspace, client.ErrNotUpgraded, client.ErrDenied, &client.ConflictError{}} {
		f := newWithTwoReplicas()
		answers := map[string]error{"a": client.ErrUnknownOutcome, "b": rejection}
		err := f.try(t.Context(), "ks", idempotentWrite, func(_ context.Context, conn *peerConn) error { return answers[conn.peer] })
		if !errors.Is(err, client.ErrUnknownOutcome) || errors.Is(err, rejection) || client.Detail(err) != "" {
			t.Errorf("got %q with the detail %q, want an error that matches only ErrUnknownOutcome", err, client.Detail(err))
		}
	}
}

// newWithTwoReplicas returns a Forwarder that is connected to the replicas a and b.
func newWithTwoReplicas() *Forwarder {
	f := New(Config{Logger: slog.New(slog.DiscardHandler), Path: func(string) mesh.Path { return mesh.Path{} }})
	f.cfg.Replicas = func(string) []*peers.Member {
		return []*peers.Member{{Name: "a", Status: mesh.StatusAlive}, {Name: "b", Status: mesh.StatusAlive}}
	}
	ready := make(chan struct{})
	close(ready)
	f.conns["a"], f.conns["b"] = &peerConn{peer: "a", ready: ready}, &peerConn{peer: "b", ready: ready}
	return f
}

// The replica set is cached between calls, and looked up again when the first replica fails.
func TestRankingIsCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := New(Config{Logger: slog.New(slog.DiscardHandler), Path: func(string) mesh.Path { return mesh.Path{} }})
		lookups := 0
		replicas := []*peers.Member{{Name: "a", Status: mesh.StatusAlive}}
		f.cfg.Replicas = func(string) []*peers.Member { lookups++; return replicas }
		ready := make(chan struct{})
		close(ready)
		f.conns["a"], f.conns["b"] = &peerConn{ready: ready}, &peerConn{ready: ready}
		gone := ""
		call := func() {
			t.Helper()
			if err := f.try(t.Context(), "ks", plainWrite, func(_ context.Context, conn *peerConn) error {
				if conn == f.conns[gone] {
					return client.ErrUnavailable
				}
				return nil
			}); err != nil {
				t.Error(err)
			}
		}
		for range 1000 {
			call()
		}
		if lookups > 2 {
			t.Errorf("replica set was looked up %d times, want at most 2", lookups)
		}
		replicas, gone = []*peers.Member{{Name: "b", Status: mesh.StatusAlive}}, "a" // the keyspace moves from a to b
		call()
	})
}

func TestRankingUsesPaths(t *testing.T) {
	paths := map[string]mesh.Path{"disposable": {RTT: time.Microsecond}, "far": {RTT: time.Second}, "near": {RTT: time.Millisecond}, "hanging": {RTT: time.Microsecond, Unreliable: true}}
	f := New(Config{
		Path: func(peer string) mesh.Path { return paths[peer] },
		Replicas: func(string) (all []*peers.Member) {
			for _, name := range []string{"stopped", "hanging", "unmeasured", "disposable", "far", "near"} {
				all = append(all, &peers.Member{Name: name, Status: mesh.StatusAlive, Stopped: name == "stopped"})
				if name == "disposable" {
					all[len(all)-1].Roles = []string{role.Disposable}
				}
			}
			return all
		},
	})
	f.Prefer("ks", "stopped")
	if got, want := f.Candidates("ks"), []string{"near", "far", "unmeasured", "disposable", "hanging", "stopped"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
