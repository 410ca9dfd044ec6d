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
	"github.com/meshkv/meshkv/internal/model/sessionlabel"
)

const (
	defaultSessionTTL = 15 * time.Second
	// A session checks its deadline on every use, and periodically at an interval in
	// this range. A single timer for the deadline would fire too late if the machine is
	// suspended, because timers stop during suspension.
	minSessionCheck, maxSessionCheck = 100 * time.Millisecond, time.Second
)

// An instant is a reading of both clocks: the monotonic clock, which may stop while the
// machine is suspended, and the wall clock, which may be stepped.
type instant struct {
	mono time.Duration
	wall time.Time
}

func newClock() func() instant {
	start := time.Now()
	return func() instant {
		t := time.Now()
		return instant{t.Sub(start), t.Round(0)}
	}
}

func (m instant) add(d time.Duration) instant { return instant{m.mono + d, m.wall.Add(d)} }

// until returns the time from m to n according to whichever clock gives the shorter
// duration.
func (m instant) until(n instant) time.Duration { return min(n.mono-m.mono, n.wall.Sub(m.wall)) }

// A session implements Session. It sends keep-alives until it is closed or lost, or
// until its local deadline passes without an acknowledgment. The client measures that
// deadline from when it sent a keep-alive, while the server measures the TTL from when
// the keep-alive arrived. The server therefore never expires the session before the
// local deadline.
type session struct {
	s        *strongHandle
	id       SessionID
	ttl      time.Duration
	lifetime context.Context // canceled when the session is lost; the contexts of its locks and calls derive from it
	cancel   context.CancelFunc
	idle     <-chan struct{} // see LockOptions.idle

	mu       sync.Mutex // protects the fields below
	deadline instant
	timer    *time.Timer // runs checkLost periodically
	closing  *future     // result of Close; nil until Close is called
}

var _ Session = (*session)(nil)

func (s *strongHandle) NewSession(ctx context.Context, o *SessionOptions) (Session, error) {
	ttl := defaultSessionTTL
	if o != nil && o.TTL != 0 {
		ttl = o.TTL
	}
	x, err := s.newSession(ctx, ttl, nil)
	if err != nil {
		return nil, err
	}
	return x, nil
}

func (s *strongHandle) newSession(ctx context.Context, ttl time.Duration, idle <-chan struct{}) (*session, error) {
	if err := checkTTL(ttl); err != nil {
		return nil, err
	}
	sent := s.now()
	reply, err := s.call(ctx, &StrongCall{Kind: CallGrant, TTL: ttl.Milliseconds(), Label: sessionlabel.Self()})
	if err != nil {
		return nil, err
	}
	lifetime, cancel := context.WithCancel(context.WithoutCancel(ctx))
	x := &session{s: s, id: reply.Session, ttl: time.Duration(reply.TTL) * time.Millisecond, lifetime: lifetime, cancel: cancel, idle: idle}
	if x.ttl <= 0 || x.ttl > ttl {
		x.ttl = ttl
	}
	x.deadline = sent.add(x.safeTTL())
	s.mu.Lock()
	switch {
	case s.lifetime.Err() != nil:
		err = ErrClosed
	case len(s.sessions) >= maxSessions:
		err = fmt.Errorf("%w: a Strong handle keeps at most %d sessions alive; share one session between locks with LockOptions.Session", ErrOverloaded, maxSessions)
	default:
		s.sessions[x] = struct{}{}
		s.wg.Go(func() { x.keepAlive(lifetime, sent) })
	}
	s.mu.Unlock()
	if err != nil {
		cancel() // the session is left to expire at the server
		return nil, err
	}
	x.mu.Lock()
	x.timer = time.AfterFunc(x.nextCheck(s.now()), func() { x.checkLost() })
	x.mu.Unlock()
	if x.checkLost() {
		return nil, fmt.Errorf("%w: creating the session took longer than its TTL; retry, or use a longer TTL", ErrSessionLost)
	}
	return x, nil
}

// safeTTL returns how long the session is trusted after a keep-alive: the TTL minus
// 0.1% for clock drift.
func (x *session) safeTTL() time.Duration { return x.ttl - x.ttl/1000 }

func (x *session) ID() SessionID { return x.id }

func (x *session) TTL() time.Duration { return x.ttl }

func (x *session) Lost() <-chan struct{} {
	x.checkLost()
	return x.lifetime.Done()
}

// nextCheck returns the delay until the next call of checkLost. x.mu must be held.
func (x *session) nextCheck(now instant) time.Duration {
	return max(min(now.until(x.deadline), max(x.ttl/10, minSessionCheck), maxSessionCheck), 0)
}

// checkLost marks the session as lost if its deadline has passed, and reports whether
// it is lost.
func (x *session) checkLost() (over bool) {
	now := x.s.now()
	x.mu.Lock()
	over = x.lifetime.Err() != nil || now.until(x.deadline) <= 0
	if !over && x.timer != nil {
		x.timer.Reset(x.nextCheck(now))
	}
	x.mu.Unlock()
	if over {
		x.lose()
	}
	return over
}

// extend moves the deadline forward after the server acknowledges a keep-alive that was
// sent at the given time.
func (x *session) extend(sent instant) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.deadline = sent.add(x.safeTTL())
}

// lose marks the session as lost and stops its keep-alives. A session that is being closed
// stays with the handle until it is revoked, because closing the handle interrupts that
// revocation and must repeat it.
func (x *session) lose() {
	x.cancel()
	x.mu.Lock()
	closing := x.closing != nil
	x.mu.Unlock()
	if !closing {
		x.forget()
	}
}

// forget removes the session from its handle.
func (x *session) forget() {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	delete(x.s.sessions, x)
}

// keepAlive renews the session every third of its TTL, and retries failures with
// backoff. It returns when ctx is done, which happens when the session is lost.
func (x *session) keepAlive(ctx context.Context, sent instant) {
	next := x.ttl/3 - (x.s.now().mono - sent.mono)
	var delay time.Duration
	for wait.Sleep(ctx, max(next, 0)) == nil {
		sent := x.s.now()
		attempt, cancel := context.WithTimeout(ctx, x.ttl/3)
		_, err := x.s.caller.StrongCall(attempt, x.s.Name(), &StrongCall{Kind: CallKeepAlive, Session: x.id, Label: sessionlabel.Self()})
		cancel()
		switch {
		case err == nil:
			x.extend(sent)
			delay, next = 0, x.ttl/3-(x.s.now().mono-sent.mono)
		case isAny(err, ErrSessionLost, ErrClosed), isAbsent(err):
			x.lose()
			return
		default:
			delay = backoff.Next(delay, 20*time.Millisecond, x.ttl/10)
			next = delay/2 + rand.N(delay/2)
		}
	}
}

func (x *session) Close(ctx context.Context) error {
	x.mu.Lock()
	if x.closing == nil {
		if x.lifetime.Err() != nil {
			x.mu.Unlock()
			return nil // already lost; the server expires it if it has not yet
		}
		x.cancel() // close Lost before another client can get the session's locks
		x.closing = newFuture()
		deadline := x.deadline
		p := x.closing
		if !x.s.background(func() { x.end(p, deadline) }) {
			p.resolve(ErrClosed)
		}
	}
	p := x.closing
	x.mu.Unlock()
	return p.await(ctx)
}

// end revokes the session, retrying until the deadline at which it expires anyway, and
// resolves p with the result.
func (x *session) end(p *future, deadline instant) {
	ctx, cancel := context.WithTimeout(context.Background(), max(x.s.now().until(deadline), time.Millisecond))
	defer cancel()
	_, err := x.s.call(ctx, &StrongCall{Kind: CallRevoke, Session: x.id})
	if errors.Is(err, ErrSessionLost) {
		err = nil
	}
	x.forget()
	p.resolve(err)
}

// revoke makes a single attempt to revoke the session. It is used when the handle is
// closed. A session whose work is still running is left to expire instead.
func (x *session) revoke(ctx context.Context) error {
	if !x.awaitIdle(ctx) {
		return nil
	}
	_, err := x.s.caller.StrongCall(ctx, x.s.Name(), &StrongCall{Kind: CallRevoke, Session: x.id})
	if errors.Is(err, ErrSessionLost) {
		return nil
	}
	return err
}

// awaitIdle reports whether the work under the session ends before ctx is done, and before the
// session expires anyway.
func (x *session) awaitIdle(ctx context.Context) bool {
	if x.idle == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, x.ttl)
	defer cancel()
	select {
	case <-x.idle:
		return true
	case <-ctx.Done():
		return false
	}
}

// sharedSession returns the handle's default session, creating a new one if there is
// none or it was lost.
func (s *strongHandle) sharedSession(ctx context.Context) (*session, error) {
	var x *session
	select {
	case x = <-s.shared:
	case <-ctx.Done():
		return nil, contextError(ctx.Err())
	}
	defer func() { s.shared <- x }()
	if x != nil && !x.checkLost() {
		return x, nil
	}
	fresh, err := s.newSession(ctx, defaultSessionTTL, nil)
	if err == nil {
		x = fresh
	}
	return fresh, err
}

// A future is the eventual result of a background operation.
type future struct {
	done chan struct{}
	err  error // valid once done is closed
}

func newFuture() *future { return &future{done: make(chan struct{})} }

func (p *future) resolve(err error) {
	p.err = err
	close(p.done)
}

// await returns the result, or ErrUnknownOutcome if ctx is done first.
func (p *future) await(ctx context.Context) error {
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
	}
	select {
	case <-p.done:
		return p.err
	default:
		return fmt.Errorf("%w: stopped waiting for the operation, which is still running in the background: %w", ErrUnknownOutcome, contextError(ctx.Err()))
	}
}
