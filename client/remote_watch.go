package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/model/op"
)

// relayedValueBytes limits the values that a node keeps for a watch that it relays.
const relayedValueBytes = 1 << 20

// Watch implements Caller. It returns once the node has accepted the watch.
func (c *Client) Watch(ctx context.Context, call *Call) (Watch, error) {
	if c.opts.Member != "" || call.Member != "" {
		return nil, fmt.Errorf("%w: watches cannot be relayed to member %s: connect to it directly", ErrBadRequest, cmp.Or(call.Member, c.opts.Member))
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.opts.Timeout)
		defer cancel()
	}
	lifetime, end := context.WithCancel(context.Background()) // the watch outlives ctx; Close cancels it
	w := &remoteWatch{c: c, call: *call, view: newView(*copyOf(call.Watch)), lifetime: lifetime, cancel: end}
	w.table = cmp.Or(w.view.first.table, new(string))
	if op.IsRelayedWatch(ctx) {
		w.view.limitValues(relayedValueBytes)
	}
	for {
		err := w.connect(ctx)
		switch {
		case err == nil:
			return Filter(w, call.Watch), nil // the client filters, not the node, because the watch needs every event to resume after a reconnection
		case errors.Is(err, errNotSent), errors.Is(err, errLost):
		default:
			w.Close()
			return nil, contextError(err)
		}
	}
}

// A remoteWatch is the Watch of a Client. It has no goroutine: Next reads from a stream
// on the current connection, and opens a new stream when that one ends.
type remoteWatch struct {
	c        *Client
	call     Call
	lifetime context.Context // canceled by Close
	cancel   context.CancelFunc

	// interrupted is when the connection was lost, in Unix nanoseconds. It is 0 once
	// the watch has been reopened and has caught up.
	interrupted atomic.Int64
	// nodeStale is the time in the latest stale notice on the current stream, or nil.
	nodeStale atomic.Pointer[time.Time]

	mu     sync.Mutex // protects stream
	stream *stream    // nil if a new stream must be opened

	// The remaining fields are owned by the goroutine that calls Next.
	view    *view
	conn    *conn   // of the latest stream
	table   *string // the ID of the placement table whose revisions view has seen, or ""
	pending []Event // events that Next has yet to return
	failed  error   // permanent error
	backoff time.Duration
}

func (w *remoteWatch) Next(ctx context.Context) (Event, error) {
	for {
		if w.lifetime.Err() != nil {
			return Event{}, ErrClosed
		}
		if len(w.pending) > 0 {
			ev := w.pending[0]
			w.pending[0] = Event{}
			w.pending = w.pending[1:]
			if len(w.pending) == 0 {
				w.pending = nil
			}
			return ev, nil
		}
		if w.failed != nil {
			return Event{}, w.failed
		}
		ev, err := w.fromNode(ctx)
		if w.call.Watch.Contents() && !errors.Is(err, errLost) {
			return ev, err // a Contents snapshot cannot be resumed, so w.view need not track it
		}
		switch {
		case err == nil && ev.Type == EventHeartbeat:
			if since, ok := op.ParseStaleNotice(string(ev.Reason), time.Now()); ok {
				w.nodeStale.Store(&since)
				if !since.IsZero() && *w.table != "" { // only a strong keyspace has a table
					w.c.noteOutage(w.conn, &w.call)
				}
			}
		case err == nil:
			w.backoff = 0
			w.pending = w.view.step(ev, w.pending)
			w.clearInterrupted()
		case errors.Is(err, errReopened):
		case errors.Is(err, errNotSent), errors.Is(err, errLost):
			if ctx.Err() != nil {
				return Event{}, ctx.Err()
			}
		case ctx.Err() != nil && watchRetryable(err) && !errors.Is(err, ctx.Err()):
			return Event{}, ctx.Err() // the watch has not failed; the next call retries
		case ctx.Err() != nil && !errors.Is(err, ErrClosed):
			return Event{}, err
		case watchRetryable(err) && w.c.opts.FailFast:
			return Event{}, err
		case watchRetryable(err):
			w.c.opts.Logger.Debug("watch interrupted; reopening it", "keyspace", w.call.Keyspace, "err", err)
			if err := w.sleepBackoff(ctx); err != nil {
				return Event{}, err
			}
		case errors.Is(err, errGaveUp):
			return Event{}, err
		default:
			w.failed = err
		}
	}
}

// errReopened signals that a new stream was opened. errGaveUp means that none could be
// opened within DialOptions.GiveUpAfter.
var (
	errReopened = errors.New("reopened")
	errGaveUp   = fmt.Errorf("%w for too long", ErrUnavailable)
)

// watchRetryable reports whether a watch that failed with err should be reopened.
func watchRetryable(err error) bool {
	// A replica that has not reached the cursor, and has no leader to ask, returns ErrNotCaughtUp.
	behind := errors.Is(err, ErrNotCaughtUp)
	return (isTransient(err) || behind) && !errors.Is(err, errGaveUp) // errGaveUp may wrap a retryable error, such as ErrDraining
}

// sleepBackoff waits, with exponential backoff, before a rejected watch is reopened.
func (w *remoteWatch) sleepBackoff(ctx context.Context) error {
	w.backoff = backoff.Next(w.backoff, minBackoff, w.c.opts.MaxBackoff)
	select {
	case <-time.After(w.backoff):
		return nil
	case <-w.lifetime.Done():
		return ErrClosed
	case <-w.c.lifetime.Done():
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fromNode returns the next event of the current stream. If the stream has ended,
// fromNode discards it and returns its error. If there is no stream, fromNode opens one
// and returns errReopened.
func (w *remoteWatch) fromNode(ctx context.Context) (Event, error) {
	w.mu.Lock()
	s := w.stream
	w.mu.Unlock()
	if s == nil {
		if w.call.Watch.Contents() {
			return Event{}, fmt.Errorf("%w: the connection broke while reading the keyspace's snapshot, and the snapshot cannot be resumed; start again", ErrUnavailable)
		}
		if err := w.reconnect(ctx); err != nil {
			return Event{}, err
		}
		return Event{}, errReopened
	}
	ev, err := s.next(ctx, w.lifetime.Done())
	if err != nil && s.ended() { // if only ctx is done, the stream is still usable and is kept
		w.drop(s)
	}
	return ev, err
}

// StaleSince implements the optional method that WatchStaleSince calls.
func (w *remoteWatch) StaleSince() time.Time {
	if since := w.nodeStale.Load(); since != nil && !since.IsZero() {
		return *since
	}
	if at := w.interrupted.Load(); at != 0 {
		return time.Unix(0, at)
	}
	return time.Time{}
}

// clearInterrupted marks the watch as up to date if it is receiving live changes again.
func (w *remoteWatch) clearInterrupted() {
	if w.view.phase == phaseLive && w.interrupted.Load() != 0 {
		w.interrupted.Store(0)
	}
}

func (w *remoteWatch) drop(s *stream) {
	w.interrupted.CompareAndSwap(0, time.Now().UnixNano())
	w.mu.Lock()
	if w.stream == s {
		w.stream = nil
	}
	w.mu.Unlock()
	s.close()
}

func (w *remoteWatch) reconnect(ctx context.Context) error {
	timeout := w.c.opts.GiveUpAfter
	if timeout <= 0 {
		return w.connect(ctx)
	}
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := w.connect(bounded)
	if err != nil && bounded.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("%w: %w", errGaveUp, err)
	}
	return err
}

// connect opens a stream on the current connection.
func (w *remoteWatch) connect(ctx context.Context) error {
	c := w.c
	cn, err := c.await(ctx)
	if err != nil {
		return err
	}
	var opts WatchOptions
	opts, w.pending = w.view.reopen(w.pending)
	call := w.call
	call.Watch = &opts
	s, err := cn.open(ctx, &call, c.opts.WatchBuffer)
	var table string
	if err == nil {
		if table, err = s.awaitOpened(ctx, w.lifetime.Done()); err != nil {
			s.close()
		}
	}
	if err != nil {
		if errors.Is(err, errNotSent) || errors.Is(err, errLost) {
			c.discard(cn)
			if c.isClosed() {
				err = ErrClosed
			}
		} else if isOutage(err) || errors.Is(err, ErrNotCaughtUp) {
			c.noteOutage(cn, &call)
		}
		return err
	}
	w.conn = cn
	w.view.accepted()
	if opts.From != "" && table != "" && *w.table != "" && table != *w.table {
		s.close()
		if opts.Exact {
			return fmt.Errorf("%w: the cluster was re-created, so revision %s belongs to an earlier keyspace %s", ErrCompacted, opts.From, call.Keyspace)
		}
		w.view.dropCursor()
		return w.connect(ctx) // recurses only once, because there is no cursor now
	}
	*w.table = cmp.Or(table, *w.table)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lifetime.Err() != nil {
		s.close()
		return ErrClosed
	}
	w.stream = s
	w.nodeStale.Store(nil)
	w.clearInterrupted()
	return nil
}

func (w *remoteWatch) Close() error {
	w.cancel()
	w.mu.Lock()
	s := w.stream
	w.stream = nil
	w.mu.Unlock()
	if s != nil {
		s.close()
	}
	return nil
}
