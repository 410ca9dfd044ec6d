package feed

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	watchChanges    = 1024    // maximum changes processed in one step or one hold of the keyspace's mutex
	watchBuffer     = 256     // maximum events that a watch buffers at once
	watchBytes      = 1 << 19 // maximum size of the buffered keys and values; the last event may exceed it
	watchIdleBuffer = 32      // maximum buffer capacity, in events, that an idle watch retains
)

// watchPhase is what a watch delivers next.
type watchPhase uint8

const (
	phaseResync watchPhase = iota
	phaseSnapshot
	phaseSynced
	phaseChanges
)

// A watch implements client.Watch.
//
// It reads the initial snapshot page by page, so it never buffers more than one page.
// Between pages it reads the change log. It delivers the changes of keys that it has
// already sent (those below w.from), and skips the others, because a later page will
// include their result.
//
// After the snapshot, the watch reads changes directly from the log. It holds only a
// position, so a stalled reader does not accumulate memory. It normally finds the
// changes for its prefix through its group's index. If the index does not reach back
// far enough, the watch scans the log instead.
//
// If the log has dropped changes that the watch needs, the watch continues in the
// backlog, a compacted copy of the log. If the backlog lacks them too, the watch starts
// over with a resync event.
//
// Only reading a snapshot page requires the keyspace's mutex.
type watch struct {
	feed   *Feed
	prefix string
	group  *group

	// Owned by the goroutine that calls Next.
	phase watchPhase
	from  string        // key at which the next snapshot page starts
	next  uint64        // log number of the next change to examine
	upTo  uint64        // changes from w.next to this number are found by scanning the log, not the group's index
	seen  uint64        // position in the group's index of the next change to read after the log scan
	ready uint64        // changes at positions [w.seen, w.ready) in the group's index are ready to deliver
	page  *logPage      // cached page of the last change taken, or nil
	own   *client.Event // event buffer that is reused if no other watch shares this prefix; allocated lazily
	buf   []*client.Event
	bytes int // size of the keys and values in buf
	at    int // index in buf of the next event to deliver
	cells []*crdt.Cell

	join       Join                      // zero once the initial sync is complete
	freshAt    uint64                    // number of changes in the group when the initial sync completed
	staleSince atomic.Pointer[time.Time] // nil unless the watch is stale; see Join

	waitsTurn   bool        // waiting for a turn from the scheduler
	turn        atomic.Bool // currently has the turn
	taken       int64       // cost of the events consumed in this turn or, between turns, since windowStart
	windowStart time.Time   // start of the current period (freeWindow) in which some events may be read without waiting for a turn
	waited      uint64      // the log's newest change number at the time of the last check in throttle
	restarts    int         // resyncs since the watch last completed a snapshot

	parked bool          // in group.parked; protected by group.mu
	woken  chan struct{} // signaled when the watch may have work to do
	closed atomic.Bool
}

func (w *watch) Next(ctx context.Context) (client.Event, error) {
	for {
		if w.closed.Load() {
			return client.Event{}, client.ErrClosed
		}
		if w.seen < w.ready {
			if ev := w.take(); ev != nil {
				return *ev, nil
			}
			continue
		}
		if w.at < len(w.buf) {
			ev := w.buf[w.at]
			w.buf[w.at] = nil
			w.at++
			return *ev, nil
		}
		w.at, w.bytes, w.buf = 0, 0, w.buf[:0]
		if w.feed.hub.closed.Load() {
			return client.Event{}, client.ErrDraining
		}
		w.followJoin()
		switch {
		case w.throttle():
			w.feed.hub.sched.enqueue(w)
		case !w.fill():
			continue
		default:
			if cap(w.buf) > watchIdleBuffer { // release the buffer: there may be thousands of idle watches
				w.buf = nil
			}
			w.page = nil
			if w.own != nil {
				*w.own = client.Event{} // the event may reference large values
			}
			w.endTurn()
			if !w.park() {
				continue
			}
		}
		select {
		case <-w.woken:
		case <-w.join.Done: // the initial sync has finished; followJoin handles that in the next iteration
		case <-ctx.Done():
			return client.Event{}, ctx.Err()
		}
	}
}

// take returns the event of the group's next change. It returns nil if that change is
// not directly available; the caller then calls w.fill to decide how to continue.
func (w *watch) take() *client.Event {
	n, known := w.group.number(w.seen)
	if !known || n < w.next {
		w.ready = w.seen
		return nil
	}
	if w.page == nil || w.page.number != n>>pageShift {
		w.page = w.feed.log.page(n)
	}
	var ev *client.Event
	if w.page != nil {
		ev = w.page.slots[n&(pageChanges-1)].event.Load()
	}
	if ev == nil {
		if ev = w.render(n); ev == nil {
			w.ready = w.seen
			return nil
		}
	}
	w.seen++
	w.next = n + 1
	return ev
}

// render builds the event of change n, and caches it if the group has other watches. It
// returns nil if the log has dropped the change.
func (w *watch) render(n uint64) *client.Event {
	c, s, held := w.feed.log.at(n)
	if !held {
		return nil
	}
	if w.group.size.Load() > 1 {
		ev := new(client.Event)
		w.feed.event(ev, n, c)
		w.feed.log.share(n, s, ev)
		return ev
	}
	if w.own == nil {
		w.own = new(client.Event)
	}
	w.feed.event(w.own, n, c)
	return w.own
}

// park registers the watch to be woken by its group's next change. It returns false if
// the watch must not sleep, because a change has already arrived or the watch or feed
// is closed.
func (w *watch) park() bool {
	select {
	case <-w.woken: // discard a stale signal for changes that were already read
	default:
	}
	w.group.park(w)
	// Check for new changes only after registering. A writer does the opposite: it
	// increments count and then looks for registered watches. At least one side
	// therefore sees the other, and no wakeup is lost. If the watch does not sleep
	// after all, it stays registered, which causes at most one spurious wakeup.
	return w.group.count.Load() == w.seen && !w.closed.Load() && !w.feed.hub.closed.Load()
}

func (w *watch) signal() {
	wait.Notify(w.woken)
}

func (w *watch) Close() error {
	if w.closed.Swap(true) {
		return nil
	}
	w.signal()
	w.feed.watches.Add(-1)
	w.feed.owner.Lock()
	defer w.feed.owner.Unlock()
	w.feed.hub.unregister(w)
	w.feed.cursors.close(w.feed.Last())
	return nil
}

// fill prepares the next events. It returns true if there is nothing to deliver and the
// watch must wait.
func (w *watch) fill() (wait bool) {
	switch {
	case w.phase == phaseResync:
		w.restart()
		w.buf = append(w.buf, &client.Event{Type: client.EventResync})
		return false
	case w.phase == phaseChanges && w.next > w.upTo:
		return !w.poll()
	}
	switch caughtUp, ok := w.read(watchBuffer); {
	case !ok && w.readBacklog(): // readBacklog has already charged these events to the CPU budget
		return false
	case !ok:
		w.phase = phaseResync
	case !caughtUp:
	case w.phase == phaseSnapshot:
		w.readPage()
	case w.phase == phaseSynced && w.join.HoldSynced:
		if len(w.buf) == 0 {
			return true
		}
	case w.phase == phaseSynced: // send the synced event now: polling for more changes could delay it forever
		w.buf = append(w.buf, &client.Event{Type: client.EventSynced, Cursor: w.feed.cursor(w.next - 1)})
		w.phase, w.restarts = phaseChanges, 0
	}
	w.spend(len(w.buf) * entryCost)
	return false
}

// poll checks the group for new changes and updates the watch's position or phase
// accordingly. It returns false if there are none.
func (w *watch) poll() bool {
	g := w.group
	count := g.count.Load()
	if w.seen == count {
		return false
	}
	switch n, known := g.number(w.seen); {
	case !known: // the prefix's index no longer reaches back this far; scan the log instead
		w.seen, w.upTo = g.newest()
		w.ready = w.seen
	case n < w.next:
		w.seen++
		w.ready = w.seen
	case n < w.feed.log.oldest():
		if w.next = n; !w.readBacklog() {
			w.phase = phaseResync
		}
	default:
		w.ready = min(count, w.seen+watchChanges)
		cost := int(w.ready - w.seen)
		if g.size.Load() == 1 {
			cost *= entryCost
		}
		w.spend(cost)
	}
	return true
}
