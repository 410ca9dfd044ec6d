package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// LeaderOptions configure [RunAsLeader]. A nil pointer and zero fields select the defaults.
type LeaderOptions struct {
	// TTL is the duration of the leader's lease: how long the job has no leader after a crash.
	// The leader survives an outage of about half the TTL. Default 15s, at least 1s.
	TTL time.Duration
	// Value is published to the election's observers; see Strong.Observe.
	Value []byte
	// Delay postpones the next leader after a lease has expired, which gives the previous
	// leader's function that long to return. Default 0.
	Delay time.Duration
	// OnRetry, if set, is called with the reason each time RunAsLeader campaigns again.
	OnRetry func(error)
}

var errLeadershipLost = fmt.Errorf("%w: the leader's lease has ended", ErrSessionLost)

// RunAsLeader campaigns in the named election, and calls run each time it wins. It keeps
// campaigning through outages, such as a lost quorum or a node that restarts.
//
// The context of run is done when ctx is, or when the lease may have expired, which is never
// later than the servers elect another leader. A process can still be paused between checking
// the context and acting. Only the fencing token protects against that: pass it to the resource
// that run modifies, for example in [PutOptions.Guard], and have the resource reject old tokens.
// If all servers lose their data, fencing tokens continue above the old ones only after a restore
// or recovery, or if the servers bootstrap by count (node.Config.BootstrapExpect).
//
// Stopping the node or closing the client cancels the context of run too, and waits briefly for run
// to return. If run takes longer, the lease is left to expire, so no other leader starts before that.
//
// RunAsLeader always waits for run to return, and then resigns. It campaigns again if the lease
// had ended, or if run returned an error of this package that is caused by an outage, such as
// ErrNoQuorum or ErrNotHeld. Otherwise it returns the result of run. It also returns when ctx is
// done, with ctx.Err(), and after a permanent error such as ErrClosed, ErrDenied or ErrNoKeyspace.
func RunAsLeader(ctx context.Context, s Strong, election string, o *LeaderOptions, run func(ctx context.Context, token FencingToken) error) error {
	opts := copyOf(o)
	if opts.TTL == 0 {
		opts.TTL = defaultSessionTTL // use a session of its own, so that resigning also cancels stray lock requests
	}
	var delay time.Duration
	for {
		elected, err := campaign(ctx, s, election, opts, run)
		switch {
		case !elected.IsZero():
			if time.Since(elected) > maxLockBackoff {
				delay = 0
			}
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, ErrFull):
			err = fmt.Errorf("%w: %w", ErrUnavailable, err) // the servers accept leases again once they have space
		}
		switch {
		case !isOutage(err) && !isAny(err, ErrSessionLost, ErrNotHeld, ErrWriteConcern, ErrNotCaughtUp):
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case opts.OnRetry != nil:
			opts.OnRetry(err)
		}
		delay = backoff.Next(delay, minLockBackoff, maxLockBackoff)
		if wait.Sleep(ctx, delay/2+rand.N(delay/2)) != nil {
			return ctx.Err()
		}
	}
}

// campaign waits to be elected, and then leads for one term. The result elected is zero if the
// campaign has failed.
func campaign(ctx context.Context, s Strong, election string, o *LeaderOptions, run func(context.Context, FencingToken) error) (elected time.Time, err error) {
	idle := make(chan struct{})
	defer close(idle)
	held, err := s.Campaign(ctx, election, o.Value, &LockOptions{TTL: o.TTL, Delay: o.Delay, idle: idle})
	if err != nil {
		return time.Time{}, err
	}
	elected = time.Now()
	return elected, lead(ctx, held, run)
}

// lead calls run for one term, and then resigns. It returns errLeadershipLost if the term ended
// before run did.
func lead(ctx context.Context, held Held, run func(context.Context, FencingToken) error) error {
	defer awaitCleanup(ctx, held.Unlock)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	term := termContext{held: held}
	term.Context, term.cancel = context.WithCancelCause(ctx)
	defer term.cancel(nil)
	watcher.Go(func() {
		select {
		case <-held.Lost():
			term.cancel(errLeadershipLost)
		case <-term.Context.Done():
		}
	})
	err := run(term, held.Token())
	switch {
	case ctx.Err() != nil && (err == nil || errors.Is(err, context.Canceled)):
		return ctx.Err()
	case ctx.Err() == nil && term.Err() != nil:
		return errLeadershipLost
	}
	return err
}

// A termContext is done when the leadership is lost. Its methods check the lease themselves, so a
// process that resumes after a pause sees the loss before any timer has fired.
type termContext struct {
	context.Context
	cancel context.CancelCauseFunc
	held   Held
}

func (c termContext) Done() <-chan struct{} {
	c.checkLease()
	return c.Context.Done()
}

func (c termContext) Err() error {
	c.checkLease()
	return c.Context.Err()
}

func (c termContext) checkLease() {
	if wait.Closed(c.held.Lost()) {
		c.cancel(errLeadershipLost)
	}
}
