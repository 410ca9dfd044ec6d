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

// A link is one connection of a client, from before it is open until after its end.
type link struct {
	*side
	opt *Options

	// Protected by the Sender's lock.
	last    uint64           // number of the last call
	pending map[uint64]*call // those that wait; side.open is their number
	proved  bool             // a frame came
}

// A call waits for its answer. The goroutine that takes it out of pending, under the lock,
// gives it the result. An answer that is not owned is valid until finish returns.
type call struct {
	finish func(answer []byte, owned bool, err error)
	at     uint64 // position of its frame
}

func newLink(o *Options) *link {
	return &link{side: newSide(o.Silence), opt: o, pending: make(map[uint64]*call)}
}

// do is one call.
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
		if err := l.withdraw(id, w); err != nil {
			return nil, fmt.Errorf("%w: %w", err, context.Cause(ctx))
		}
		err = <-done // the answer was first
	}
	return answer, err
}

// send queues a call. timeout 0 is none.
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
	l.last++
	id, w := l.last, &call{finish, l.Next()}
	l.Append(func(b []byte) []byte { return appendRequest(b, id, timeout, group, kind, body) })
	l.pending[id] = w
	l.opened()
	l.UnlockWrite(len(l.pending) == 1)
	return id, w, nil
}

// withdraw takes back a call: what was not written yet becomes void, otherwise the other
// end is told. It returns ErrNotSent or ErrLost, or nil if the call has its result.
func (l *link) withdraw(id uint64, w *call) error {
	l.Lock()
	defer l.UnlockWrite(false)
	if l.pending[id] != w {
		return nil
	}
	l.remove(id)
	if waiting := l.Unsent(w.at); waiting != nil {
		void(waiting)
		return ErrNotSent
	}
	// At most one for each call in flight when the buffer was taken.
	l.Append(func(b []byte) []byte { return appendFrame(b, frameCancel, id, nil, "") })
	return ErrLost
}

// remove takes a call off the list. The caller holds the lock.
func (l *link) remove(id uint64) {
	delete(l.pending, id)
	l.open--
}

// run opens the connection and carries calls until it ends, which gives the reason.
func (l *link) run(ctx context.Context, dial func(ctx context.Context) (net.Conn, error)) error {
	conn, err := l.connect(ctx, dial)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	l.endWith(ctx, conn)
	l.carry(ctx, cancel, conn, l.read)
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
	if err := greet(conn, true, l.opt.ClusterID(), l.opt.DialTimeout); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("greeting: %w", err)
	}
	if !stop() {
		return nil, fmt.Errorf("greeting: %w", context.Cause(dialing))
	}
	return conn, nil
}

// read gives calls their results until an error, which it returns.
func (l *link) read(conn net.Conn) error {
	in := l.side.reader(conn)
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
		issued := f.call <= l.last
		w := l.pending[f.call]
		if w != nil {
			l.remove(f.call)
			l.proved = true
		}
		l.Unlock()
		if !issued {
			return ErrMalformed
		}
		if w != nil { // or it was withdrawn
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

// fail ends all calls, when nothing is written any more. It reports whether an answer ever came.
func (l *link) fail(why error) (worked bool) {
	l.Close(why)
	l.Lock()
	pending := slices.SortedFunc(maps.Values(l.pending), func(a, b *call) int { return cmp.Compare(a.at, b.at) })
	errs := make([]error, len(pending))
	for i, w := range pending {
		if errs[i] = lost(why); l.Unsent(w.at) != nil {
			errs[i] = notSent(why)
		}
	}
	l.open -= len(pending)
	clear(l.pending)
	worked = l.proved
	l.Unlock()
	for i, w := range pending {
		w.finish(nil, true, errs[i])
	}
	return worked
}
