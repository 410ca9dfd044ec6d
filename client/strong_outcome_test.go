package client_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/strongtest"
)

// A call whose reply is lost takes effect exactly once, whether or not the first
// attempt was executed.
func TestUnknownOutcomes(t *testing.T) {
	for _, when := range []string{"before", "after"} {
		t.Run(when, func(t *testing.T) {
			bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
				s, _ := open(t, ks)
				fail := func(n int) {
					var left atomic.Int64
					left.Store(int64(n))
					f := func(context.Context, *client.StrongCall) error {
						if left.Add(-1) >= 0 {
							return client.ErrUnknownOutcome
						}
						return nil
					}
					if when == "before" {
						ks.SetFaults(f, nil)
					} else {
						ks.SetFaults(nil, f)
					}
				}
				ctx := t.Context()
				fail(3)
				for range 2 {
					must(s.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "x", Value: []byte("1")}}}}))(t, "Txn")
					fail(2)
				}
				if e := ks.State().Get("x"); e == nil || e.Version != 2 {
					t.Errorf("two puts: got %+v", e)
				}
				pool := s.Allocator("p")
				fail(2)
				if err := pool.Define(ctx, 10, 19); err != nil {
					t.Fatal(err)
				}
				var blocks []client.Allocation
				for range 5 {
					fail(2)
					blocks = append(blocks, must(pool.Allocate(ctx, nil))(t, "Allocate"))
				}
				if got := must(pool.List(ctx))(t, "List"); !slices.Equal(got, blocks) {
					t.Errorf("blocks: got %+v, want %+v", got, blocks)
				}
				fail(3)
				if err := pool.Free(ctx, blocks[0].First, blocks[0].Token); err != nil {
					t.Errorf("Free: %v", err)
				}
				fail(3)
				session := must(s.NewSession(ctx, nil))(t, "NewSession")
				leases := 0
				for range ks.State().Leases {
					leases++
				}
				if leases != 1 {
					t.Errorf("%d sessions", leases)
				}
				fail(3)
				held := must(s.Lock(ctx, "l", &client.LockOptions{Session: session}))(t, "Lock")
				fail(3)
				if err := held.Unlock(ctx); err != nil {
					t.Errorf("Unlock: %v", err)
				}
				if n := len(ks.State().Holders("l")); n != 0 {
					t.Errorf("%d holders", n)
				}
				fail(3)
				if err := session.Close(ctx); err != nil {
					t.Errorf("Close: %v", err)
				}
			})
		})
	}
}

// A call returns ErrUnknownOutcome only if it ends while an attempt's outcome is still
// unresolved.
func TestUnknownOutcomeOnlyWhileUnresolved(t *testing.T) {
	put := &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "x"}}}}
	get := &client.Txn{Then: []client.TxnOp{{Get: &client.TxnGet{Key: "x"}}}}
	for _, tt := range []struct {
		name  string
		txn   *client.Txn
		fails []error // errors of successive attempts; the last one repeats
		want  error
		not   error
	}{
		{"no quorum", put, []error{client.ErrNoQuorum}, client.ErrNoQuorum, client.ErrUnknownOutcome},
		{"not reachable", put, []error{client.ErrUnavailable}, client.ErrUnavailable, client.ErrUnknownOutcome},
		{"overloaded", put, []error{client.ErrOverloaded}, client.ErrOverloaded, client.ErrUnknownOutcome},
		{"unknown", put, []error{client.ErrUnknownOutcome}, client.ErrUnknownOutcome, nil},
		{"unknown once, then no quorum", put, []error{client.ErrUnknownOutcome, client.ErrNoQuorum}, client.ErrUnknownOutcome, nil},
		{"unknown once, then full", put, []error{client.ErrUnknownOutcome, client.ErrFull}, client.ErrUnknownOutcome, nil},
		{"unknown once, then refused by the keyspace", put, []error{client.ErrUnknownOutcome, client.ErrConflict}, client.ErrConflict, client.ErrUnknownOutcome},
		{"unknown once, then a node that lacks the keyspace", put, []error{client.ErrUnknownOutcome, client.ErrNotFound}, client.ErrUnknownOutcome, nil},
		{"unknown once, then a node that sees an old member", put, []error{client.ErrUnknownOutcome, client.ErrNotUpgraded}, client.ErrUnknownOutcome, client.ErrNotUpgraded},
		{"out of time", put, []error{context.DeadlineExceeded}, client.ErrUnknownOutcome, nil},
		{"a read out of time", get, []error{context.DeadlineExceeded}, client.ErrTimeout, client.ErrUnknownOutcome},
		{"denied", put, []error{client.ErrDenied}, client.ErrDenied, client.ErrUnknownOutcome},
	} {
		t.Run(tt.name, func(t *testing.T) {
			bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
				s, _ := open(t, ks)
				var n atomic.Int64
				ks.SetFaults(func(context.Context, *client.StrongCall) error {
					return tt.fails[min(int(n.Add(1)), len(tt.fails))-1]
				}, nil)
				start := time.Now()
				_, err := s.Txn(within(t, 3*time.Second), tt.txn)
				ks.SetFaults(nil, nil)
				if !errors.Is(err, tt.want) || tt.not != nil && errors.Is(err, tt.not) {
					t.Errorf("got %v, want %v", err, tt.want)
				}
				if took := time.Since(start); took > 3*time.Second {
					t.Errorf("it took %s", took)
				}
			})
		})
	}
}

// An abandoned claim is withdrawn, even if it was granted at that moment or the
// keyspace is unreachable for a while.
func TestAbandonedClaimIsWithdrawn(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		s, p := open(t, ks)
		// The reply to the grant is lost, and all calls fail for ten seconds.
		ks.SetFaults(nil, func(ctx context.Context, c *client.StrongCall) error {
			if c.Kind == client.CallAcquire {
				p.hung.Store(true)
				<-ctx.Done()
				return client.ErrUnknownOutcome
			}
			return nil
		})
		_, err := s.Lock(within(t, time.Second), "l", nil)
		if !errors.Is(err, client.ErrTimeout) || errors.Is(err, client.ErrUnknownOutcome) {
			t.Fatalf("got %v, want a timeout", err)
		}
		if len(ks.State().Holders("l")) != 1 {
			t.Fatal("test setup did not produce the intended state")
		}
		time.Sleep(8 * time.Second)
		p.hung.Store(false)
		ks.SetFaults(nil, nil)
		time.Sleep(6 * time.Second)
		if n := len(ks.State().Holders("l")); n != 0 {
			t.Errorf("%d holders", n)
		}
	})
}

// Because an abandoned claim is withdrawn, Lock reports a timeout and not an unknown
// outcome, even if the node reports one just before the deadline.
func TestClaimOfUnknownOutcome(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		s, _ := open(t, ks)
		ks.SetFaults(nil, func(ctx context.Context, c *client.StrongCall) error {
			if c.Kind != client.CallAcquire {
				return nil
			}
			deadline, _ := ctx.Deadline()
			time.Sleep(time.Until(deadline) - 50*time.Millisecond)
			return client.ErrUnknownOutcome
		})
		_, err := s.Lock(within(t, time.Second), "l", nil)
		if !errors.Is(err, client.ErrTimeout) || errors.Is(err, client.ErrUnknownOutcome) {
			t.Errorf("got %v, want a timeout", err)
		}
		if n := len(ks.State().Holders("l")); n != 0 {
			t.Errorf("%d holders", n)
		}
	})
}
