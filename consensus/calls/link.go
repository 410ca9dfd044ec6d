package calls

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"
)

// A link is a client's connection to one node. It queues calls while it is still
// dialing, and is not reused after it closes.
type link struct {
	*endpoint
	opt *Options

	// Protected by the Sender's lock.
	lastCall    uint64           // number of the most recent call
	pending     map[uint64]*call // calls that await a response; endpoint.inFlight counts them
	gotResponse bool             // a response has arrived, so the connection works
}

// A call is a request that awaits its response. The goroutine that removes the call
// from link.pending, under the lock, must call finish. The response bytes passed to
// finish are valid only until finish returns, unless the argument owned is true.
type call struct {
	finish func(answer []byte, owned bool, err error)
	offset uint64 // offset of the request frame in the outgoing stream
}

func newLink(o *Options) *link {
	return &link{endpoint: newEndpoint(o.Silence), opt: o, pending: make(map[uint64]*call)}
}

// do sends one call and waits for its response or for ctx to be done.
func (l *link) do(ctx context.Context, group string, kind Kind, body []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, notSent(err)
	}
	timeout := time.Duration(0)
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(deadline), 1)
	}
	var answer []byte
	done := make(chan error, 1)
	id, w, err := l.send(func(b []byte, owned bool, err error) {
		if answer = b; !owned {
			answer = bytes.Clone(b)
		}
		done <- err
	}, timeout, group, kind, body)
	if err != nil {
		return nil, err
	}
	select {
	case err = <-done:
	case <-ctx.Done():
		if err := l.cancelCall(id, w); err != nil {
			return nil, fmt.Errorf("%w: %w", err, context.Cause(ctx))
		}
		err = <-done // the response arrived before the cancellation
	}
	return answer, err
}

// send queues a request and returns its call number and pending call. A timeout of 0
// means none.
func (l *link) send(finish func([]byte, bool, error), timeout time.Duration, group string, kind Kind, body []byte) (uint64, *call, error) {
	l.Lock()
	if err := l.Err(); err != nil {
		l.Unlock()
		return 0, nil, notSent(err)
	}
	if len(l.pending) >= l.opt.MaxCalls || l.Queued() >= l.opt.MaxBytes {
		l.Unlock()
		return 0, nil, ErrOverloaded
	}
	l.lastCall++
	id, w := l.lastCall, &call{finish, l.Next()}
	l.Append(func(b []byte) []byte { return appendRequest(b, id, timeout, group, kind, body) })
	l.pending[id] = w
	l.callStarted()
	l.UnlockWrite(len(l.pending) == 1)
	return id, w, nil
}

// cancelCall abandons a call. If the request is still buffered, cancelCall voids it and
// returns ErrNotSent. Otherwise it sends a cancel frame and returns ErrLost. It returns
// nil if the call has already completed.
func (l *link) cancelCall(id uint64, w *call) error {
	l.Lock()
	defer l.UnlockWrite(false)
	if l.pending[id] != w {
		return nil
	}
	l.remove(id)
	if waiting := l.Unsent(w.offset); waiting != nil {
		markVoid(waiting)
		return ErrNotSent
	}
	// Queue the cancel frame even if the send buffer is over its limit. The buffer
	// cannot grow without bound, because each call that was already sent is canceled at
	// most once.
	l.Append(func(b []byte) []byte { return appendFrame(b, frameCancel, id, nil, "") })
	return ErrLost
}

// remove deletes a call from pending. The caller must hold the lock.
func (l *link) remove(id uint64) {
	delete(l.pending, id)
	l.inFlight--
}

// run dials the connection, serves it until it closes, and returns the reason.
func (l *link) run(ctx context.Context, dial func(ctx context.Context) (net.Conn, error)) error {
	conn, err := l.connect(ctx, dial)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l.closeWhenDone(ctx, conn)
	l.serve(ctx, cancel, conn, l.read)
	return context.Cause(ctx)
}

func (l *link) connect(ctx context.Context, dial func(ctx context.Context) (net.Conn, error)) (net.Conn, error) {
	dialing, cancel := context.WithTimeout(ctx, l.opt.DialTimeout)
	defer cancel()
	conn, err := dial(dialing)
	if ctx.Err() != nil {
		if err == nil {
			_ = conn.Close()
		}
		return nil, context.Cause(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("dial: %w", err)
	}
	stop := context.AfterFunc(dialing, func() { _ = conn.Close() })
	start := time.Now()
	if err := handshake(conn, true, l.opt.ClusterID(), l.opt.DialTimeout); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("handshake: %w", err)
	}
	if !stop() {
		return nil, fmt.Errorf("handshake: %w", context.Cause(dialing))
	}
	// The handshake took one round trip. A ping can take several, behind a large request
	// or a lost packet. The limit is low because a busy server also delays the handshake,
	// and the result applies for as long as the connection lasts.
	l.silence += min(4*time.Since(start), l.opt.Silence)
	return conn, nil
}

// read receives frames and completes the matching calls. It returns the first error.
func (l *link) read(conn net.Conn) error {
	in := l.endpoint.reader(conn)
	for {
		f, owned, err := in.next()
		if err != nil {
			return err
		}
		switch f.kind {
		case framePing:
			l.answerPing()
			continue
		case framePong:
			continue
		case frameAnswer, frameRefusal, frameFailure, frameOverload:
		default:
			return ErrMalformed
		}
		l.Lock()
		issued := f.call <= l.lastCall
		w := l.pending[f.call]
		if w != nil {
			l.remove(f.call)
			l.gotResponse = true
		}
		l.Unlock()
		if !issued {
			return ErrMalformed
		}
		if w != nil { // nil if the call was canceled
			answer, err := result(f)
			w.finish(answer, owned, err)
		}
	}
}

func result(f frame) ([]byte, error) {
	switch f.kind {
	case frameRefusal:
		return nil, &Refusal{Code: f.code, Detail: string(f.body)}
	case frameFailure:
		return nil, fmt.Errorf("%w: %s", ErrLost, f.body)
	case frameOverload:
		return nil, ErrOverloaded
	}
	return f.body, nil
}

// fail completes all pending calls with an error, in the order in which they were sent.
// The writer must have stopped. It reports whether the connection ever delivered a
// response.
func (l *link) fail(cause error) (worked bool) {
	l.Close(cause)
	l.Lock()
	pending := slices.SortedFunc(maps.Values(l.pending), func(a, b *call) int { return cmp.Compare(a.offset, b.offset) })
	errs := make([]error, len(pending))
	for i, w := range pending {
		if errs[i] = lost(cause); l.Unsent(w.offset) != nil {
			errs[i] = notSent(cause)
		}
	}
	l.inFlight -= len(pending)
	clear(l.pending)
	worked = l.gotResponse
	l.Unlock()
	for i, w := range pending {
		w.finish(nil, true, errs[i])
	}
	return worked
}
