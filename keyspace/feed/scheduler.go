package feed

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// These constants decide when a watch that is the only one on its prefix must wait
	// for a turn from the scheduler. It must do so only if it lags by farBehind
	// changes, or if the watches together have exceeded their CPU budget.
	//
	// The budget is budgetPerChange cost units per change, which is most of what a
	// second CPU can do alongside a writer. One unit is the cost of delivering an event
	// that is shared by many watches. Building an event for a single watch costs
	// entryCost units.
	//
	// Unused budget accumulates for up to maxSaved changes, so that 1,000 watches on
	// narrow prefixes can catch up with the whole log without taking turns.
	// Overspending is carried forward too, up to the budget of maxOwed changes.
	budgetPerChange = 20
	maxSaved        = MaxChanges
	maxOwed         = MaxChanges / 16
	farBehind       = MaxChanges / 2

	// Light traffic is not scheduled. In each period of freeWindow, the watches may
	// together consume freeEvents events without waiting for a turn. Each watch gets an
	// equal share, but at least minFree.
	freeEvents           = 32_768
	minFree              = 512
	freeWindow           = 10 * time.Millisecond
	turnEvents           = 4096             // events that a watch may consume in one turn
	entryCost            = 16               // cost of rendering an event for one watch, relative to a shared event
	minChangesToWait     = 64               // a watch need not wait for a turn if fewer changes than this were written since its last check
	maxTurn              = time.Millisecond // turn timeout, in case the reader is blocked on something else
	schedulerIdleTimeout = 100 * time.Millisecond
	backlogLag           = MaxChanges / 8 // the scheduler starts a backlog (a compacted log) if a single watch lags by more changes than this
)

// A scheduler stops watches from taking CPU time and cache space away from writers.
// Under heavy writes, busy watches run in round-robin turns, with pauses in between.
// Each event is then rendered once and is still in the CPU cache for the next watch.
// The scheduler also maintains the backlog, which retains what the log drops while
// watches wait.
type scheduler struct {
	hub     *hub
	backlog atomic.Pointer[backlog] // nil while no watch needs one
	used    atomic.Bool             // a watch has requested the backlog since the last idle check
	spent   atomic.Int64            // total cost of the events that watches have consumed; see overBudget
	// forgotten is the number of the newest change that Feed.Forget has dropped. A concurrent gather
	// may store a backlog that still has that change, which watches must not read.
	forgotten atomic.Uint64

	mu      sync.Mutex // protects the fields below; acquired after all other mutexes
	waiting []*watch   // FIFO queue, without duplicates
	current *watch     // the watch that has the turn, or nil
	running bool
	wake    chan struct{} // signaled when a watch starts waiting or a turn ends
}

// enqueue adds w to the queue for a turn. It does not block.
func (t *scheduler) enqueue(w *watch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == w || slices.Contains(t.waiting, w) {
		return
	}
	t.waiting = append(t.waiting, w)
	if !t.running && !t.hub.closed.Load() {
		t.running = true
		t.hub.wg.Go(t.run)
	}
	t.signal()
}

// end ends the turn of w.
func (t *scheduler) end(w *watch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == w {
		t.current = nil
		t.signal()
	}
}

func (t *scheduler) signal() {
	wait.Notify(t.wake)
}

// useBacklog returns the backlog, or nil, and marks it as in use so that it is retained
// for a while.
func (t *scheduler) useBacklog() *backlog {
	t.used.Store(true) // must precede the load, so that stopIfIdle does not release a backlog that is about to be read
	return t.loadBacklog()
}

// loadBacklog returns the backlog, or nil if there is none or it may have a forgotten change.
func (t *scheduler) loadBacklog() *backlog {
	if b := t.backlog.Load(); b != nil && b.since.Load() > t.forgotten.Load() {
		return b
	}
	return nil
}

func (t *scheduler) run() {
	timer := time.NewTimer(schedulerIdleTimeout)
	defer timer.Stop()
	// until waits until d has elapsed or done returns true. It returns false if the hub
	// is closed.
	until := func(d time.Duration, done func() bool) bool {
		timer.Reset(d)
		for !done() {
			select {
			case <-t.wake:
			case <-timer.C:
				return true
			case <-t.hub.stop:
				return false
			}
		}
		return true
	}
	var pause time.Duration
	for {
		w, others := t.next()
		if w == nil {
			if !until(schedulerIdleTimeout, t.hasWaiting) || t.stopIfIdle() {
				return
			}
			continue
		}
		last, b := t.hub.routed.Load(), t.backlog.Load()
		switch {
		case w.feed.source.Causal(): // watches in causal order must not skip versions, so they cannot use the backlog
			t.backlog.Store(nil)
		case others || last > w.next+backlogLag: // w is waiting, so reading w.next does not race
			t.gather(last)
		case b != nil && b.until.Load() < t.hub.log.oldest(): // a gap between backlog and log makes the backlog useless
			t.backlog.Store(nil)
		}
		began := time.Now()
		w.turn.Store(true)
		w.signal()
		if !until(maxTurn, t.ended) {
			return
		}
		t.end(w)
		// Pause after each turn, so that watches use at most half of one CPU on a
		// machine with two. Short pauses are added up and taken together, because a
		// very short sleep lasts much longer than requested.
		pause += time.Since(began) / time.Duration(max(runtime.GOMAXPROCS(0)-1, 1))
		if pause >= maxTurn {
			if !until(pause, func() bool { return false }) {
				return
			}
			pause = 0
		}
	}
}

// next starts the turn of the next waiting watch, and reports whether others are still
// waiting. w is nil if the queue is empty.
func (t *scheduler) next() (w *watch, others bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current = nil
	t.waiting = slices.DeleteFunc(t.waiting, func(w *watch) bool { return w.closed.Load() }) // a closed watch would hold up the others
	if len(t.waiting) > 0 {
		t.current = t.waiting[0]
		t.waiting = slices.Delete(t.waiting, 0, 1)
	}
	return t.current, len(t.waiting) > 0
}

func (t *scheduler) hasWaiting() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.waiting) > 0
}

func (t *scheduler) ended() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.current == nil
}

// stopIfIdle marks the scheduler as stopped, releases the backlog and returns true,
// unless a watch is waiting or has recently used the backlog.
func (t *scheduler) stopIfIdle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.waiting) > 0 || t.used.Swap(false) {
		return false
	}
	t.running = false
	t.backlog.Store(nil)
	return true
}

// gather copies changes into the backlog before the log drops them. The argument last
// is the number of the newest change to copy.
func (t *scheduler) gather(last uint64) {
	b := t.loadBacklog()
	if b == nil { // start well after the oldest change, which the log may drop at any moment
		b = newBacklog(max(t.hub.log.oldest(), last-min(last, MaxChanges*3/4)))
	}
	if !b.gather(t.hub.log, last) {
		b = nil
	}
	t.backlog.Store(b)
}

// overBudget reports whether the watches have cost more than their budget. The budget
// grows with each change, and last is the number of the newest change.
func (t *scheduler) overBudget(last uint64) bool {
	spent := t.spent.Load()
	owed := spent - int64(last)*budgetPerChange
	if clamped := min(max(owed, -maxSaved*budgetPerChange), maxOwed*budgetPerChange); clamped != owed {
		t.spent.CompareAndSwap(spent, spent+clamped-owed) // if a concurrent update makes this fail, the next call applies the limit
		owed = clamped
	}
	return owed > 0
}

// spend charges the cost of consumed events to w and to the shared budget.
func (w *watch) spend(cost int) {
	w.taken += int64(cost)
	w.feed.hub.sched.spent.Add(int64(cost))
}

// lag returns how many changes w is behind the change with the number last.
func (w *watch) lag(last uint64) uint64 {
	n := w.next
	if n > w.upTo {
		if w.seen == w.group.count.Load() {
			return 0
		}
		if own, known := w.group.number(w.seen); known {
			n = max(n, own)
		}
	}
	return last - min(last, n)
}

// throttle updates w's turn accounting, and reports whether w must wait for a turn
// before it reads more events.
func (w *watch) throttle() bool {
	switch now := time.Now(); {
	case w.turn.Load():
		if w.waitsTurn {
			w.waitsTurn, w.taken = false, 0
		}
		// Each resync doubles the number of events that the watch may consume per turn.
		// Otherwise a watch could keep falling behind and never finish its snapshot.
		if w.taken < turnEvents<<min(w.restarts, 16) {
			return false
		}
		w.endTurn()
	case w.waitsTurn:
		return true
	case now.Sub(w.windowStart) >= freeWindow:
		w.windowStart, w.taken = now, 0
		return false
	case w.taken < max(freeEvents/max(w.feed.hub.size.Load(), 1), minFree):
		return false
	}
	last := w.feed.log.last.Load()
	if w.group.size.Load() == 1 && !w.feed.hub.sched.overBudget(last) && w.lag(last) < farBehind {
		return false
	}
	w.waitsTurn = last-w.waited >= minChangesToWait
	w.waited = last
	return w.waitsTurn
}

func (w *watch) endTurn() {
	if w.turn.Swap(false) {
		w.feed.hub.sched.end(w)
	}
}
