package route

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/forward"
)

// The bounds of the exponential backoff between attempts to reopen a watch.
const (
	minReopenDelay = 20 * time.Millisecond
	maxReopenDelay = time.Second
)

// An openFunc opens a watch wherever the keyspace is currently served: locally or at
// another node.
type openFunc func(context.Context, *client.WatchOptions) (client.Watch, error)

// A resumingWatch reopens its underlying watch when the keyspace moves or the serving node
// fails. It delivers no event twice. If the new watch cannot continue exactly where the old
// one ended, it delivers a resync event first, so that no change is missed silently.
type resumingWatch struct {
	open     openFunc
	draining *atomic.Bool // set while this node shuts down; the watch is not reopened then

	lifetime context.Context // canceled by Close
	cancel   context.CancelFunc

	mu      sync.Mutex   // protects current and lostAt
	current client.Watch // nil while the watch has to be reopened
	lostAt  time.Time    // when w.current became nil

	// The fields below are owned by the caller of Next.
	opts       client.WatchOptions // for the next call of open
	inSnapshot bool                // part of a snapshot has been delivered
	txnEvents  int                 // events received so far from a transaction whose last event has not arrived
	skip       int                 // events to drop, because the reopened watch repeats the start of a transaction
	resync     bool                // a resync event must be delivered next
}

// newResumingWatch opens the first underlying watch, so that an invalid call fails at once.
func newResumingWatch(ctx context.Context, o *client.WatchOptions, draining *atomic.Bool, open openFunc) (client.Watch, error) {
	w := &resumingWatch{open: open, draining: draining}
	if o != nil {
		w.opts = *o
	}
	current, err := open(ctx, &w.opts)
	if err != nil {
		return nil, err
	}
	w.current = current
	w.lifetime, w.cancel = context.WithCancel(context.Background()) // the watch outlives ctx
	return w, nil
}

// Next implements client.Watch.
func (w *resumingWatch) Next(ctx context.Context) (client.Event, error) {
	delay := minReopenDelay
	for {
		w.mu.Lock()
		current := w.current
		w.mu.Unlock()
		var ev client.Event
		var err error
		switch {
		case current == nil:
			err = w.reopen(ctx, delay)
			delay = backoff.Next(delay, minReopenDelay, maxReopenDelay)
		case w.resync:
			w.resync = false
			return client.Event{Type: client.EventResync}, nil
		default:
			ev, err = current.Next(ctx)
		}
		switch {
		case err == nil && current == nil: // the watch was just reopened; loop to read from it
		case err == nil && w.skip > 0 && ev.Type != client.EventResync:
			w.skip--
			w.txnEvents++
		case err == nil:
			w.advance(&ev)
			return ev, nil
		case w.lifetime.Err() != nil:
			return client.Event{}, client.ErrClosed
		case ctx.Err() != nil, w.draining.Load(), !isTransient(err):
			return client.Event{}, err
		case current != nil:
			w.replace(nil)
		}
	}
}

// isTransient reports whether a watch that failed with err may succeed if it is reopened.
func isTransient(err error) bool {
	return forward.Unreached(err) || errors.Is(err, client.ErrOverloaded) || errors.Is(err, client.ErrNotCaughtUp) || errors.Is(err, client.ErrNoQuorum)
}

// advance updates the resume position after ev is delivered, so that a reopened watch
// continues after ev.
func (w *resumingWatch) advance(ev *client.Event) {
	switch {
	case ev.Type == client.EventResync:
		w.opts.From, w.inSnapshot, w.txnEvents, w.skip = "", false, 0, 0
	case ev.More:
		w.txnEvents++
	case ev.Cursor != "":
		w.opts.From, w.inSnapshot, w.txnEvents = ev.Cursor, false, 0
	default: // the events of a snapshot have no cursor
		w.inSnapshot = true
	}
}

// reopen sleeps for delay, and then opens a new underlying watch.
func (w *resumingWatch) reopen(ctx context.Context, delay time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(w.lifetime, cancel)()
	if wait.Sleep(ctx, delay) != nil {
		return context.Cause(ctx)
	}
	// Without a cursor, the missed changes are unknown and the client needs a full snapshot.
	restart := w.opts.From == "" && (w.inSnapshot || w.opts.UpdatesOnly)
	opts := w.opts
	opts.UpdatesOnly = false
	next, err := w.open(ctx, &opts)
	if err != nil {
		return err
	}
	w.skip, w.txnEvents, w.resync = w.skip+w.txnEvents, 0, w.resync || restart
	if restart {
		w.inSnapshot, w.opts.UpdatesOnly = false, false
	}
	return w.replace(next)
}

// replace closes the underlying watch and replaces it with the given watch, which may
// be nil.
func (w *resumingWatch) replace(next client.Watch) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lifetime.Err() != nil {
		if next != nil {
			next.Close()
		}
		return client.ErrClosed
	}
	if w.current != nil {
		w.current.Close()
	}
	w.current, w.lostAt = next, time.Now()
	return nil
}

// StaleSince implements the optional method that client.WatchStaleSince calls.
func (w *resumingWatch) StaleSince() time.Time {
	w.mu.Lock()
	current, lostAt := w.current, w.lostAt
	w.mu.Unlock()
	if current == nil {
		return lostAt
	}
	return client.WatchStaleSince(current)
}

// Close implements client.Watch.
func (w *resumingWatch) Close() error {
	w.cancel()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.current == nil {
		return nil
	}
	return w.current.Close()
}
