package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/storage"
)

// Propose replicates cmd, waits until it is applied locally, and returns the FSM's
// result. The caller must not modify cmd afterwards. Concurrent proposals are batched
// on disk and on the network.
//
// If cmd was not applied and never will be, the error matches ErrNotApplied, along with
// a cause such as ErrNotLeader, ErrOverloaded or ErrClosed. If cmd may still take
// effect, for example because ctx was done while it was in flight, the error matches
// ErrUnknownOutcome.
func (g *Group) Propose(ctx context.Context, cmd []byte) (any, error) {
	if err := ctx.Err(); err != nil {
		return nil, notApplied(err)
	}
	if _, leads := g.leaderTerm(); !leads {
		return nil, g.NotLeader()
	}
	if g.log.full() {
		wait.Notify(g.wantTransfer)
		if g.transferFailed.Load() {
			return nil, notApplied(fmt.Errorf("%w: %w", ErrOverloaded, storage.ErrFull))
		}
		return nil, notApplied(ErrOverloaded) // retryable: another voter should take over soon
	}
	g.transferFailed.Store(false)
	var f raft.ApplyFuture
	err := g.submit(ctx, len(cmd), func(timeout time.Duration) raft.Future {
		f = g.raft.Apply(cmd, timeout)
		return f
	})
	if err != nil {
		return nil, err
	}
	if err, ok := f.Response().(error); ok && errors.Is(err, errNotStored) {
		return nil, unknownOutcome(err) // the followers may have stored and committed it
	}
	return f.Response(), nil
}

// submit calls fn, which passes n bytes to Raft, and waits for the outcome or until ctx
// is done.
func (g *Group) submit(ctx context.Context, n int, fn func(timeout time.Duration) raft.Future) error {
	if err := g.beginCall(n); err != nil {
		return err
	}
	answered, err := g.awaitFuture(ctx, n, fn)
	if !answered {
		return unknownOutcome(err)
	}
	return g.classifyError(err)
}

// awaitFuture calls fn and waits for the future that fn returns. If ctx is done or the
// group is closed first, awaitFuture returns false and the reason. The caller must have
// called beginCall.
func (g *Group) awaitFuture(ctx context.Context, n int, fn func(timeout time.Duration) raft.Future) (answered bool, err error) {
	timeout := enqueueTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(time.Millisecond, min(timeout, time.Until(deadline))) // Raft treats 0 as no timeout
	}
	outcome := make(chan error, 1)
	// Raft's futures cannot be canceled, so wait in a goroutine. Close waits for it
	// through g.pending.
	go func() {
		err := fn(timeout).Error()
		g.endCall(n)
		outcome <- err
	}()
	select {
	case err := <-outcome:
		return true, err
	case <-ctx.Done():
		return false, context.Cause(ctx)
	case <-g.ctx.Done():
		return false, ErrClosed
	}
}
