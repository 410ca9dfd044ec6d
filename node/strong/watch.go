package strong

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/replica"
)

// A watch implements client.Watch on a replica. It emits a snapshot, EventSynced, and
// then the changes. Its cursors are revisions, and a watch resumes after the cursor's
// revision.
type watch struct {
	s      *Space
	prefix string
	exact  bool
	opened time.Time

	view   *machine.View // the snapshot being delivered; nil once it is complete
	after  string        // the last snapshot key that was queued
	queue  []client.Event
	cursor client.Cursor // revision of the last complete transaction

	mu   sync.Mutex // protects the fields below
	w    *replica.Watcher
	done bool
}

// openTimeout limits how long a new watch waits for a quorum.
const openTimeout = 5 * time.Second

// Watch implements client.Keyspace.
func (s *Space) Watch(ctx context.Context, prefix string, o *client.WatchOptions) (client.Watch, error) {
	opts := *cmp.Or(o, &client.WatchOptions{})
	if len(prefix) > machine.MaxKey {
		return nil, fmt.Errorf("%w: a prefix must be at most %d bytes, got %d", client.ErrBadRequest, machine.MaxKey, len(prefix))
	}
	if err := o.Check(client.ModeStrong); err != nil {
		return nil, err
	}
	w, err := s.open(ctx, prefix, opts)
	if err != nil {
		return nil, err
	}
	return client.Filter(w, o), nil
}

func (s *Space) open(ctx context.Context, prefix string, opts client.WatchOptions) (client.Watch, error) {
	w := &watch{s: s, opened: time.Now(), prefix: prefix, exact: opts.Exact}
	if opts.From == "" {
		// Catch up first: this replica may lag behind what the caller has read or
		// written.
		read, cancel := context.WithTimeout(ctx, openTimeout)
		_, err := s.view(read, false)
		cancel()
		if err != nil {
			return nil, err
		}
		w.startSnapshot()
		if opts.UpdatesOnly {
			w.view = nil
			w.queue = append(w.queue[:0], client.Event{Type: client.EventSynced, Cursor: w.cursor})
		}
		return w, nil
	}
	from, err := strconv.ParseUint(string(opts.From), 10, 63)
	if err != nil && opts.Exact {
		return nil, fmt.Errorf("%w: cannot resume the watch: the cursor of a strong keyspace must be a revision", client.ErrBadRequest)
	}
	if err == nil {
		w.w, err = s.r.Watch(prefix, machine.Revision(from)+1)
	}
	if errors.Is(err, machine.ErrFutureRevision) {
		// This replica may lag behind the one that issued the cursor.
		if _, rerr := s.r.Read(ctx); rerr != nil {
			return nil, fmt.Errorf("%w: this replica has not reached revision %d: %w", client.ErrNotCaughtUp, from, rerr)
		}
		w.w, err = s.r.Watch(prefix, machine.Revision(from)+1)
	}
	switch {
	case err == nil:
		w.cursor = opts.From
		return w, nil
	case opts.Exact:
		return nil, clientError(err)
	}
	w.resync()
	return w, nil
}

// startSnapshot takes a snapshot of the current state, and watches the changes after
// it.
func (w *watch) startSnapshot() {
	view, next := w.s.r.WatchState(w.prefix)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.w != nil {
		w.w.Close()
	}
	if w.w = next; w.done {
		next.Close()
	}
	w.view = view
	w.after, w.cursor = "", cursorOf(w.view.Status().Revision)
}

// resync queues an EventResync and starts a new snapshot.
func (w *watch) resync() {
	w.startSnapshot()
	w.queue = append(w.queue[:0], client.Event{Type: client.EventResync})
}

func cursorOf(rev machine.Revision) client.Cursor {
	return client.Cursor(strconv.FormatUint(uint64(rev), 10))
}

// Next implements client.Watch.
func (w *watch) Next(ctx context.Context) (client.Event, error) {
	for {
		watcher, done := w.watcher()
		if done {
			return client.Event{}, client.ErrClosed
		}
		if len(w.queue) > 0 {
			ev := w.queue[0]
			w.queue = w.queue[1:]
			return ev, nil
		}
		if w.view != nil {
			if err := w.queuePage(); err != nil {
				return client.Event{}, err
			}
			continue
		}
		changes, err := watcher.Next(ctx)
		switch {
		case errors.Is(err, machine.ErrCompacted) && !w.exact:
			w.resync()
		case errors.Is(err, replica.ErrWatchClosed):
			if _, done := w.watcher(); done {
				return client.Event{}, client.ErrClosed
			}
			return client.Event{}, clientError(err) // the replica was closed; the keyspace is now served elsewhere
		case err != nil && ctx.Err() != nil:
			return client.Event{}, ctx.Err()
		case err != nil:
			return client.Event{}, clientError(err)
		default:
			w.queueChanges(changes)
		}
	}
}

// StaleSince implements the optional method that client.WatchStaleSince calls.
func (w *watch) StaleSince() time.Time {
	if !w.s.OutOfContact() {
		return time.Time{}
	}
	return cmp.Or(w.s.r.Group().LastContact(), w.opened)
}

// queuePage queues the next page of the snapshot, and EventSynced after the last.
func (w *watch) queuePage() error {
	get := machine.Get{Span: machine.Prefix(w.prefix), Limit: listPage}
	if w.after != "" {
		get.Span.Key = w.after + "\x00"
	}
	res, err := w.view.Range(&get)
	if err != nil {
		return clientError(err)
	}
	for _, e := range res.Entries {
		w.queue = append(w.queue, client.Event{Type: client.EventPut, Entry: entryOf(e)})
		w.after = e.Key
	}
	if !res.More {
		w.view = nil
		w.queue = append(w.queue, client.Event{Type: client.EventSynced, Cursor: w.cursor})
	}
	return nil
}

// queueChanges queues an event for each change. It sets Event.More on every event of a
// transaction except the last.
func (w *watch) queueChanges(changes []*machine.Change) {
	for i, c := range changes {
		ev := client.Event{Type: client.EventPut, More: i+1 < len(changes) && changes[i+1].Revision == c.Revision}
		if c.Next != nil {
			ev.Entry = entryOf(c.Next)
		} else {
			ev.Type, ev.Reason = client.EventDelete, client.ReasonDeleted
			if c.Expired {
				ev.Reason = client.ReasonExpired
			}
			ev.Entry = client.Entry{Key: c.Prev.Key, Version: versionOf(c.Revision)}
		}
		if c.Prev != nil {
			prev := entryOf(c.Prev)
			ev.Prev = &prev
		}
		if !ev.More {
			w.cursor = cursorOf(c.Revision)
		}
		ev.Cursor = w.cursor
		w.queue = append(w.queue, ev)
	}
}

// Close implements client.Watch.
func (w *watch) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.done = true
	w.w.Close()
	return nil
}

// watcher returns the current replica watcher, and whether w has been closed.
func (w *watch) watcher() (*replica.Watcher, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.w, w.done
}
