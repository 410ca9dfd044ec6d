package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/model/op"
)

const (
	// strongTimeout limits a call whose context has no deadline. The call's Wait is
	// added to it.
	strongTimeout = 10 * time.Second
	// attemptTimeout limits one attempt, in case the node or the leader stops
	// responding. The call's Wait is added to it.
	attemptTimeout = 5 * time.Second
	// maxSessions bounds the sessions that a handle keeps alive.
	maxSessions = 4096

	minStrongBackoff = 5 * time.Millisecond // initial retry delay; doubles after each attempt
	maxStrongBackoff = 500 * time.Millisecond
)

// A StrongHandle is a [Strong] that its creator must close.
//
// Low-level API: most applications do not need this.
type StrongHandle interface {
	Strong
	// Close revokes all sessions of the handle, including those created for locks, and
	// waits until that is finished or ctx is done. Later calls on the handle fail with
	// ErrClosed. Close may be called more than once.
	Close(ctx context.Context) error
}

// NewStrong builds a Strong from the primitive calls of caller, and delegates the
// Keyspace methods to ks. Create only one handle per caller and keyspace, because each
// handle has its own default session.
//
// Low-level API: most applications do not need this.
func NewStrong(caller StrongCaller, ks Keyspace) StrongHandle {
	return newStrong(caller, ks, newClock())
}

// A strongHandle implements Strong on top of a StrongCaller. It retries a call until
// the caller's deadline if the call was not executed, or if its outcome is unknown. A
// retry never applies a write twice, because the keyspace deduplicates calls by their
// request ID.
type strongHandle struct {
	Keyspace
	caller   StrongCaller
	now      func() instant
	requests requestIDs
	// shared holds the default session, or nil if there is none yet. The channel
	// doubles as a lock: receive the value, and send it back when done.
	shared   chan *session
	lifetime context.Context // canceled by Close
	cancel   context.CancelFunc
	wg       sync.WaitGroup // keep-alive loops and background releases

	mu       sync.Mutex            // protects the fields below
	sessions map[*session]struct{} // the sessions being kept alive
}

func newStrong(caller StrongCaller, ks Keyspace, now func() instant) *strongHandle {
	lifetime, end := context.WithCancel(context.Background())
	s := &strongHandle{
		Keyspace: ks, caller: caller, now: now, lifetime: lifetime, cancel: end, shared: make(chan *session, 1), sessions: make(map[*session]struct{}),
	}
	s.shared <- nil
	return s
}

// background runs f in a goroutine for which Close waits. If the handle is closed, it
// returns false without running f.
func (s *strongHandle) background(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lifetime.Err() != nil {
		return false
	}
	s.wg.Go(f)
	return true
}

func (s *strongHandle) Close(ctx context.Context) error {
	s.mu.Lock()
	s.cancel()
	sessions := s.sessions
	s.sessions = nil
	s.mu.Unlock()
	for x := range sessions {
		x.lose()
	}
	wg := fanout.New(64) // limits concurrent revocations
	errs := make(chan error, len(sessions))
	for x := range sessions {
		wg.Go(func() { errs <- x.revoke(ctx) })
	}
	wg.Wait()
	close(errs)
	s.wg.Wait() // these goroutines exit now that the handle and its sessions have ended
	var all []error
	for err := range errs {
		all = append(all, err)
	}
	return errors.Join(all...)
}

// call executes c with retries, under a fresh request ID if it needs one.
func (s *strongHandle) call(ctx context.Context, c *StrongCall) (StrongReply, error) {
	if c.Kind.Spec().Retry != op.Idempotent && c.Changes() {
		r := s.requests.begin()
		defer s.requests.end(r)
		c.Request = r.text()
	}
	return s.retry(ctx, c)
}

// retry executes c, and retries after transient errors until ctx is done. If an attempt
// has an unknown outcome and no later attempt gets a definitive result, retry returns
// ErrUnknownOutcome.
func (s *strongHandle) retry(ctx context.Context, c *StrongCall) (StrongReply, error) {
	return s.retryTracking(ctx, c, new(bool))
}

// retryTracking is like retry. It sets *inFlight if an attempt had an unknown outcome,
// and may therefore still take effect after the call has returned.
func (s *strongHandle) retryTracking(ctx context.Context, c *StrongCall, inFlight *bool) (StrongReply, error) {
	wait := time.Duration(c.Wait) * time.Millisecond
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, strongTimeout+wait)
		defer cancel()
	}
	if err := ctx.Err(); err != nil {
		return StrongReply{}, contextError(err)
	}
	changes := c.Changes()
	var unknownErr error // error of the latest attempt with an unknown outcome
	for delay := minStrongBackoff; ; delay = backoff.Next(delay, minStrongBackoff, maxStrongBackoff) {
		if s.lifetime.Err() != nil {
			return StrongReply{}, outcomeError(unknownErr, ErrClosed)
		}
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout+wait)
		reply, err := s.caller.StrongCall(attempt, s.Name(), c)
		cancel()
		if err == nil {
			return reply, nil
		}
		late := errors.Is(err, ErrTimeout) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
		unanswered := late && !errors.Is(err, ErrNoQuorum) // with ErrNoQuorum, the node has confirmed that it applied nothing
		unknown := errors.Is(err, ErrUnknownOutcome) || changes && unanswered
		switch {
		case unknown:
			unknownErr, *inFlight = err, true
		case late, isTransient(err):
		// The keyspace gave a final result, so stop retrying. ErrNotFound and ErrNotUpgraded
		// are not final if an earlier attempt had an unknown outcome. A node may return them
		// from its own view of the cluster, without asking the keyspace, so they do not show
		// whether the earlier attempt was applied.
		case isDefinitive(err) && (unknownErr == nil || !isAny(err, ErrNotFound, ErrNotUpgraded)):
			return StrongReply{}, err
		default:
			return StrongReply{}, outcomeError(unknownErr, err)
		}
		deadline, _ := ctx.Deadline()
		if s.sleep(ctx, delay/2+rand.N(delay/2)) != nil || time.Until(deadline) < 2*replyMargin { // with so little time left, another attempt would end with an unknown outcome
			if late && !unknown {
				err = contextError(err)
			}
			return StrongReply{}, outcomeError(unknownErr, err)
		}
	}
}

// sleep waits for d, or until the handle is closed or ctx is done. Only a done ctx is
// an error.
func (s *strongHandle) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return ctx.Err()
	case <-s.lifetime.Done():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// isTransient reports whether a call that failed with err was not executed and may
// succeed later.
func isTransient(err error) bool {
	return isAny(err, ErrUnavailable, ErrNoQuorum, ErrOverloaded, ErrDraining, ErrJoining) && !errors.Is(err, op.ErrNodeStopped)
}

// isOutage is like isTransient, but also true for a call that got no answer.
func isOutage(err error) bool {
	return isTransient(err) || isAny(err, ErrTimeout, ErrUnknownOutcome)
}

// isDefinitive reports whether err is the keyspace's final result for a request. Such
// an error also settles the outcome of earlier attempts of the same request that got no
// reply.
func isDefinitive(err error) bool {
	return isAny(err, ErrConflict, ErrSessionLost, ErrNotHeld, ErrCompacted, ErrFutureRevision, ErrPoolExhausted, ErrBadRequest, ErrTooLarge, ErrNotFound)
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// outcomeError returns the error for a call whose last attempt failed with err. If an
// earlier attempt had an unknown outcome (unknownErr is not nil), the call's outcome is
// unknown too.
func outcomeError(unknownErr, err error) error {
	switch {
	case unknownErr == nil:
		return err
	case errors.Is(unknownErr, ErrUnknownOutcome):
		return unknownErr
	}
	return fmt.Errorf("%w: %w", ErrUnknownOutcome, unknownErr)
}

func (s *strongHandle) Txn(ctx context.Context, txn *Txn) (TxnResult, error) {
	if txn == nil {
		return TxnResult{}, fmt.Errorf("%w: no transaction was given: the *Txn argument is nil", ErrBadRequest)
	}
	if err := txn.Check(); err != nil {
		return TxnResult{}, err
	}
	reply, err := s.call(ctx, &StrongCall{Kind: CallTxn, Txn: txn})
	reportSessions(&reply.Txn)
	return reply.Txn, err
}

// reportSessions sets the session of each entry in t that has a TTL.
func reportSessions(t *TxnResult) {
	for _, r := range t.Results {
		for i := range r.Entries {
			r.Entries[i].Session = r.Entries[i].reportedSession()
		}
		if r.Txn != nil {
			reportSessions(r.Txn)
		}
	}
}

func (s *strongHandle) LockInfo(ctx context.Context, name string) (LockInfo, error) {
	if err := checkStrongName("lock", name); err != nil {
		return LockInfo{}, err
	}
	reply, err := s.call(ctx, &StrongCall{Kind: CallLockInfo, Name: name})
	if err != nil {
		return LockInfo{}, err
	}
	return LockInfo{Name: name, Holders: reply.Holders, Waiting: reply.Waiting}, nil
}
