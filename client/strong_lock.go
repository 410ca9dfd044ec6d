package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
)

const (
	// lockWait is how long one CallAcquire blocks at the server. It is long, because
	// each call costs a Raft command.
	lockWait = 30 * time.Second
	// lockMargin is reserved before the caller's deadline for the reply to arrive.
	lockMargin = 50 * time.Millisecond
	// minLockBackoff is the initial delay between polls when the server does not block.
	// It doubles up to maxLockBackoff.
	minLockBackoff, maxLockBackoff = 100 * time.Millisecond, 2 * time.Second
	// abortTimeout is how long a failed Lock waits for its lock request to be
	// withdrawn. After that, the withdrawal continues in the background.
	abortTimeout = 500 * time.Millisecond
)

func (s *strongHandle) Lock(ctx context.Context, name string, o *LockOptions) (Held, error) {
	return held(s.acquire(ctx, &StrongCall{Name: name, Mode: Exclusive}, o))
}

func (s *strongHandle) TryLock(ctx context.Context, name string, o *LockOptions) (Held, error) {
	return held(s.acquire(ctx, &StrongCall{Name: name, Mode: Exclusive, Try: true}, o))
}

func (s *strongHandle) RLock(ctx context.Context, name string, o *LockOptions) (Held, error) {
	return held(s.acquire(ctx, &StrongCall{Name: name, Mode: Shared}, o))
}

func (s *strongHandle) Semaphore(ctx context.Context, name string, places int, o *LockOptions) (Held, error) {
	if places < 1 {
		return nil, fmt.Errorf("%w: a semaphore must have at least one permit, got %d", ErrBadRequest, places)
	}
	return held(s.acquire(ctx, &StrongCall{Name: name, Mode: Place, Places: uint64(places)}, o))
}

// held converts h to a Held, avoiding a non-nil interface that holds a nil pointer.
func held(h *heldLock, err error) (Held, error) {
	if err != nil {
		return nil, err
	}
	return h, nil
}

// lockSession returns the session that o selects. The result own is true if the session
// was created just for this lock.
func (s *strongHandle) lockSession(ctx context.Context, o *LockOptions) (x *session, own bool, err error) {
	switch {
	case o.Session != nil && o.TTL != 0:
		return nil, false, fmt.Errorf("%w: set only one of LockOptions.Session and LockOptions.TTL", ErrBadRequest)
	case o.Session != nil:
		x, ok := o.Session.(*session)
		if !ok || x.s.Name() != s.Name() {
			return nil, false, fmt.Errorf("%w: the session does not belong to keyspace %s; create it with that keyspace's NewSession", ErrBadRequest, s.Name())
		}
		return x, false, nil
	case o.TTL != 0:
		x, err := s.newSession(ctx, o.TTL, o.idle)
		return x, true, err
	}
	x, err = s.sharedSession(ctx)
	return x, false, err
}

// acquire sends the lock request claim, and waits until the lock is granted, ctx is
// done or the session is lost. A failed acquire never leaves the lock held or
// requested: it withdraws the request, even if the lock was granted in the meantime,
// unless the end of the session already does so.
func (s *strongHandle) acquire(ctx context.Context, claim *StrongCall, o *LockOptions) (*heldLock, error) {
	o = copyOf(o)
	if err := checkStrongName("lock", claim.Name); err != nil {
		return nil, err
	}
	if len(o.Value) > maxHeldValue {
		return nil, fmt.Errorf("%w: the lock's value is %d bytes, the limit is %d bytes", ErrTooLarge, len(o.Value), maxHeldValue)
	}
	if o.Delay < 0 || o.Delay > MaxSessionTTL {
		return nil, fmt.Errorf("%w: lock delay must be from 0 to %s, got %s", ErrBadRequest, MaxSessionTTL, o.Delay)
	}
	x, own, err := s.lockSession(ctx, o)
	if err != nil {
		return nil, err
	}
	claim.Kind, claim.Session, claim.Value = CallAcquire, x.id, o.Value
	claim.Delay = (o.Delay + time.Millisecond - 1).Milliseconds()
	claim.Claim = rand.Uint64() // random, so that handles that share a session choose different IDs for their lock requests without coordinating
	var inFlight bool
	token, placed, err := s.awaitGrant(ctx, x, claim, &inFlight)
	abort := StrongCall{Kind: CallAbort, Name: claim.Name, Session: x.id, Claim: claim.Claim}
	if err == nil && x.checkLost() {
		err = ErrSessionLost
	}
	switch {
	case err == nil:
		lifetime, lose := context.WithCancel(x.lifetime)
		h := &heldLock{s: s, x: x, own: own, name: claim.Name, token: token, lifetime: lifetime, lose: lose}
		if inFlight {
			h.lateAbort = &abort
		}
		return h, nil
	case own:
		awaitCleanup(ctx, func(ctx context.Context) error { return x.Close(ctx) })
	case placed:
		if inFlight {
			s.abortLateClaim(x, abort)
		}
		awaitCleanup(ctx, s.release(x, &abort).await)
	}
	return nil, err
}

// awaitCleanup waits up to abortTimeout for the cleanup after a failed lock request,
// even if ctx is done. Otherwise the caller's next operation could find the abandoned
// request still holding the lock or waiting for it.
func awaitCleanup(ctx context.Context, await func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	_ = await(ctx) // the cleanup continues in the background
}

// awaitGrant repeats the lock request claim until the lock is granted. The result
// placed is true if the server may have queued or granted the request. awaitGrant sets
// *inFlight if an attempt got no reply, and may still reach the server later.
func (s *strongHandle) awaitGrant(ctx context.Context, x *session, claim *StrongCall, inFlight *bool) (token FencingToken, placed bool, err error) {
	if x.checkLost() {
		return 0, false, ErrSessionLost
	}
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(x.lifetime, func() { cancel(ErrSessionLost) })()
	for delay := minLockBackoff; ; {
		wait := lockWait
		if deadline, ok := ctx.Deadline(); ok {
			wait = min(wait, time.Until(deadline)-lockMargin)
		}
		if claim.Try {
			wait = 0
		}
		claim.Wait = max(wait, 0).Milliseconds()
		asked := s.now()
		reply, err := s.retryTracking(waiting, claim, inFlight)
		switch {
		case errors.Is(context.Cause(waiting), ErrSessionLost), errors.Is(err, ErrSessionLost):
			x.lose()
			return 0, true, fmt.Errorf("lock: %w", ErrSessionLost)
		case err == nil && reply.Token != 0:
			return reply.Token, true, nil
		case err == nil:
			placed = true
			if took := s.now().mono - asked.mono; took < wait/2 || wait <= 0 {
				pause := delay/2 + rand.N(delay/2)
				delay = backoff.Next(delay, minLockBackoff, maxLockBackoff)
				if s.sleep(waiting, pause) == nil {
					continue
				}
			}
			if ctx.Err() != nil {
				return 0, true, fmt.Errorf("lock: %w", contextError(ctx.Err()))
			}
		// The deadline is reached, or nearly. Report a plain timeout and not an unknown
		// outcome, because the caller (acquire) withdraws the lock request.
		case errors.Is(err, ErrUnknownOutcome):
			return 0, true, fmt.Errorf("lock: %w", contextError(cmp.Or(ctx.Err(), context.DeadlineExceeded)))
		default:
			return 0, placed, err
		}
	}
}

// release executes c in the background. c releases a lock of session x, or withdraws a
// request for one. release retries until it gets a final result or the session ends,
// which releases everything anyway.
func (s *strongHandle) release(x *session, c *StrongCall) *future {
	p := newFuture()
	work := func() {
		r := s.requests.begin()
		defer s.requests.end(r)
		c.Request = r.text()
		for !x.checkLost() {
			_, err := s.retry(x.lifetime, c)
			if err == nil || isDefinitive(err) || errors.Is(err, ErrClosed) {
				p.resolve(err)
				return
			}
			_ = s.sleep(x.lifetime, maxStrongBackoff) // the loop condition handles a lost session
		}
		p.resolve(ErrSessionLost)
	}
	if !s.background(work) {
		p.resolve(ErrClosed)
	}
	return p
}

// A heldLock implements Held.
type heldLock struct {
	s        *strongHandle
	x        *session
	own      bool // the session was created just for this lock
	name     string
	token    FencingToken
	lifetime context.Context // canceled when the lock is released or may be lost, at the latest with the session
	lose     context.CancelFunc

	lateAbort *StrongCall // set if an earlier attempt to acquire the lock may still reach the server; see abortLateClaim

	mu       sync.Mutex // protects the fields below
	unlocked bool       // Unlock was called
	release  *future
}

func (h *heldLock) Token() FencingToken { return h.token }

func (h *heldLock) Session() SessionID { return h.x.id }

func (h *heldLock) Lost() <-chan struct{} {
	h.check()
	return h.lifetime.Done()
}

// check marks the lock as lost if its session has expired. It does so synchronously, so
// the caller sees the loss even if the session's timer is late.
func (h *heldLock) check() {
	if h.x.checkLost() {
		h.lose()
	}
}

// Unlock implements Held. If ctx is done first, the release continues in the
// background.
func (h *heldLock) Unlock(ctx context.Context) error {
	h.check()
	h.mu.Lock()
	first := !h.unlocked
	if first && h.lifetime.Err() != nil {
		h.mu.Unlock()
		return ErrSessionLost
	}
	h.unlocked = true
	h.lose() // close Lost before another client can get the lock
	if first && !h.own {
		h.release = h.s.release(h.x, &StrongCall{Kind: CallRelease, Name: h.name, Token: h.token})
		if h.lateAbort != nil {
			h.s.abortLateClaim(h.x, *h.lateAbort)
		}
	}
	p := h.release
	h.mu.Unlock()
	if h.own {
		return h.x.Close(ctx)
	}
	err := p.await(ctx)
	if errors.Is(err, ErrNotHeld) {
		return fmt.Errorf("%w: the lock was no longer held when Unlock was called, so another client may have acquired it", ErrSessionLost)
	}
	return err
}
