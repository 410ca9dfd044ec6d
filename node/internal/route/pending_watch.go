package route

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/node/internal/system"
)

// strongPollInterval is how often a pendingWatch checks for a strong keyspace of its
// name. The creation of an eventual keyspace wakes it at once.
const strongPollInterval = time.Second

// A pendingWatch watches a keyspace that does not exist, without creating it. It first
// reports an empty snapshot. Once the keyspace is created, as either eventual or
// strong, it continues as a normal watch on that keyspace.
type pendingWatch struct {
	target     *target
	call       client.Call // the call that opens the real watch once the keyspace exists
	generation uint64      // how often the keyspace was known to have been removed when the watch was opened
	// unsureSince is the time at which the watch was opened, if the node had not
	// reached its cluster by then. The keyspace may then exist without this node
	// knowing. Otherwise it is zero.
	unsureSince time.Time
	closed      chan struct{}

	queue []client.Event // initial events to deliver; owned by the caller of Next

	mu    sync.Mutex   // protects inner; also held while closing w.closed
	inner client.Watch // nil until the keyspace exists
}

func newPendingWatch(t *target, c *client.Call) (client.Watch, error) {
	var opts client.WatchOptions
	if c.Watch != nil {
		opts = *c.Watch
	}
	set := t.router.cfg.Replicas
	l, _ := set.Life(t.name)
	w := &pendingWatch{target: t, call: *c, generation: l.Generation, closed: make(chan struct{})}
	if set.MayLackKeyspaces() {
		w.unsureSince = time.Now()
	}
	synced := client.Event{Type: client.EventSynced, Cursor: feed.EmptyCursor}
	switch opts.From {
	case feed.EmptyCursor:
	case "":
		w.queue = []client.Event{synced}
	default:
		if err := feed.CheckCursor(opts.From); err != nil {
			return nil, err
		}
		w.queue = []client.Event{{Type: client.EventResync}, synced}
	}
	opts.From = feed.EmptyCursor
	w.call.Watch = &opts
	return w, nil
}

// Next implements client.Watch.
func (w *pendingWatch) Next(ctx context.Context) (client.Event, error) {
	if wait.Closed(w.closed) {
		return client.Event{}, client.ErrClosed
	}
	if len(w.queue) > 0 {
		ev := w.queue[0]
		w.queue = w.queue[1:]
		return ev, nil
	}
	if w.current() == nil {
		if err := w.awaitKeyspace(ctx); err != nil {
			return client.Event{}, err
		}
		if err := w.attach(ctx); err != nil {
			return client.Event{}, err
		}
	}
	return w.current().Next(ctx)
}

func (w *pendingWatch) current() client.Watch {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.inner
}

// awaitKeyspace returns when the keyspace exists, or this node is no longer configured to replicate it.
func (w *pendingWatch) awaitKeyspace(ctx context.Context) error {
	set, name := w.target.router.cfg.Replicas, w.target.name
	for {
		changed := set.Changed()
		if set.Discover(name) || !set.Wants(name) {
			return nil
		}
		if l, _ := set.Life(name); l.Removed && l.Generation > w.generation {
			return system.ErrRemoved(name)
		}
		select {
		case <-changed:
		case <-time.After(strongPollInterval):
		case <-w.closed:
			return client.ErrClosed
		case <-w.target.router.cfg.Stopping:
			return client.ErrDraining
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// attach opens the real watch.
func (w *pendingWatch) attach(ctx context.Context) error {
	inner, err := w.target.openWatch(ctx, &w.call)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if wait.Closed(w.closed) {
		inner.Close()
		return client.ErrClosed
	}
	w.inner = inner
	return nil
}

// StaleSince implements the optional method that client.WatchStaleSince calls.
func (w *pendingWatch) StaleSince() time.Time {
	if inner := w.current(); inner != nil {
		return client.WatchStaleSince(inner)
	}
	set := w.target.router.cfg.Replicas
	node := set.Participant.Step()
	if node.Members != knowledge.Synced && !node.StaleSince.IsZero() { // the other side of a partition may have created the keyspace
		return node.StaleSince
	}
	if !set.MayLackKeyspaces() && (w.unsureSince.IsZero() || !set.Discover(w.target.name)) {
		return time.Time{}
	}
	return cmp.Or(node.StaleSince, w.unsureSince)
}

// Close implements client.Watch.
func (w *pendingWatch) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !wait.Closed(w.closed) {
		close(w.closed)
	}
	if w.inner == nil {
		return nil
	}
	return w.inner.Close()
}

// A resyncWatch delivers a resync event before the events of a watch.
type resyncWatch struct {
	client.Watch
	sent bool
}

// Next implements client.Watch.
func (w *resyncWatch) Next(ctx context.Context) (client.Event, error) {
	if !w.sent {
		w.sent = true
		return client.Event{Type: client.EventResync}, nil
	}
	return w.Watch.Next(ctx)
}

// StaleSince implements the optional method that client.WatchStaleSince calls.
func (w *resyncWatch) StaleSince() time.Time { return client.WatchStaleSince(w.Watch) }

// watchFromSnapshot continues a watch that was opened on a missing or an eventual keyspace, now
// that a strong keyspace has that name. The watch starts over with a
// snapshot, because its cursor is not a revision and so means nothing to a strong
// keyspace.
func (t *target) watchFromSnapshot(ctx context.Context, c *client.Call) (client.Watch, error) {
	call, opts := *c, *c.Watch
	opts.From, opts.UpdatesOnly, call.Watch = "", false, &opts
	w, err := t.openWatch(ctx, &call)
	if err != nil {
		return nil, err
	}
	return &resyncWatch{Watch: w}, nil
}
