package feed

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/cpu"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// These constants limit the rate at which watches are woken. A wakeup costs as much
	// as a write, and twenty times as much if an idle CPU must be woken.
	//
	// Time is divided into windows. In each window, writers wake up to maxInlineWakes
	// watches themselves, and further watches are woken when the window ends. A window
	// lasts wakePause for each watch woken in it, but at least minWindow and at most
	// maxWindow.
	minWindow      = time.Millisecond
	maxWindow      = 20 * time.Millisecond
	wakePause      = 20 * time.Microsecond
	maxInlineWakes = 4

	// wakeBatch is the number of watches woken between calls to runtime.Gosched, so
	// that a preempted writer does not queue behind all of them.
	wakeBatch = 8

	// Each change must be routed, that is, added to the groups of watches whose prefix
	// it matches. Normally the writer does that. After burstChanges changes within
	// minWindow, the flush goroutine takes over. Writers resume routing after a window
	// with fewer than idleChanges changes.
	burstChanges = 64
	idleChanges  = 32

	// maxUnroutedBytes limits the total size of the changes that wait for the flush
	// goroutine to pass them to watches. At this size, the writer passes them on
	// itself, before the log can drop them. Usually the flush goroutine runs before the
	// limit is reached.
	maxUnroutedBytes = maxLogBytes / 4
)

// A hub delivers changes to watches. Watches on the same key prefix form a group. The
// hub routes each change to the groups whose prefix matches the changed key, and wakes
// their watches.
//
// At low write rates, the writer routes each change itself and watches wake
// immediately. Under load, the flush goroutine routes all changes at the end of each
// time window. Writers then do no work for watches, and each watch receives many
// changes per wakeup.
type hub struct {
	log   *changeLog
	owner *sync.Mutex // the keyspace's mutex; acquired first

	// Modifying these fields requires holding both mutexes, h.owner and h.routes.
	groups        map[string]*group
	lengths       []prefixLength // distinct prefix lengths, ascending
	groupCapacity uint64         // capacity for new groups; tests lower it

	routes sync.Mutex    // held while routing changes to the groups
	routed atomic.Uint64 // number of the last change that has been routed

	batching atomic.Bool  // the flush goroutine is running and routes the changes, so writers need not
	size     atomic.Int64 // number of open watches

	closed atomic.Bool
	stop   chan struct{} // closed when the hub is closed
	full   chan struct{} // wakes the flush goroutine early, before the log drops changes that no watch has seen

	_ cpu.CacheLinePad // readers use the fields above, while every write modifies those below
	// These fields are protected by owner.
	unroutedBytes int64     // size of the changes appended since h.routed last advanced
	lastRouted    uint64    // value of h.routed when unroutedBytes was last reset
	burstCount    int       // changes since burstStart
	burstStart    time.Time // when burstCount was last reset
	_             cpu.CacheLinePad

	sched scheduler
	wg    sync.WaitGroup

	mu       sync.Mutex // protects the fields below; acquired before group.mu
	ready    []*group   // groups whose watches await waking, without duplicates
	flushing bool       // the flush goroutine is running
	window   time.Time  // start of the current window
	woken    int        // watches woken in the current window
}

// A prefixLength counts the groups whose prefix has a given length. Routing a change
// takes one map lookup per distinct length.
type prefixLength struct{ length, groups int }

func newHub(log *changeLog, owner *sync.Mutex) *hub {
	h := &hub{log: log, owner: owner, groupCapacity: maxNumbers, groups: make(map[string]*group), stop: make(chan struct{}), full: make(chan struct{}, 1)}
	h.sched.hub, h.sched.wake = h, make(chan struct{}, 1)
	return h
}

// register routes all outstanding changes and then adds w to the group of its prefix.
// The caller must hold the keyspace's mutex.
func (h *hub) register(w *watch) {
	h.route()
	h.routes.Lock()
	defer h.routes.Unlock()
	g := h.groups[w.prefix]
	if g == nil {
		g = &group{prefix: w.prefix, capacity: h.groupCapacity, before: h.routed.Load()}
		if w.prefix != "" {
			g.numbers.Store(&groupNumbers{at: make([]atomic.Uint64, minNumbers)})
		}
		h.groups[w.prefix] = g
		i, found := h.length(len(w.prefix))
		if !found {
			h.lengths = slices.Insert(h.lengths, i, prefixLength{length: len(w.prefix)})
		}
		h.lengths[i].groups++
	}
	g.size.Add(1)
	h.size.Add(1)
	w.group = g
	g.mu.Lock()
	defer g.mu.Unlock()
	g.watches = append(g.watches, w)
}

// unregister removes w from its group, and deletes the group if it is empty.
func (h *hub) unregister(w *watch) {
	g, isW := w.group, func(o *watch) bool { return o == w }
	g.mu.Lock()
	g.watches = slices.DeleteFunc(g.watches, isW)
	g.parked = slices.DeleteFunc(g.parked, isW)
	g.mu.Unlock()
	h.size.Add(-1)
	if g.size.Add(-1) > 0 {
		return
	}
	h.routes.Lock()
	defer h.routes.Unlock()
	delete(h.groups, g.prefix)
	i, _ := h.length(len(g.prefix))
	if h.lengths[i].groups--; h.lengths[i].groups == 0 {
		h.lengths = slices.Delete(h.lengths, i, i+1)
	}
}

func (h *hub) length(n int) (i int, found bool) {
	return slices.BinarySearchFunc(h.lengths, n, func(l prefixLength, n int) int { return l.length - n })
}

// changed notifies the hub that a change of size bytes was published. It does not
// block. The caller must hold the keyspace's mutex.
func (h *hub) changed(size int32) {
	if len(h.lengths) == 0 {
		return
	}
	if h.batching.Load() {
		if r := h.routed.Load(); r != h.lastRouted {
			h.lastRouted, h.unroutedBytes = r, 0
		}
		if h.unroutedBytes += int64(size); h.unroutedBytes < maxUnroutedBytes {
			return
		}
		h.unroutedBytes = 0
		wait.Notify(h.full)
	} else if h.burstCount++; h.burstCount == burstChanges {
		now := time.Now()
		if now.Sub(h.burstStart) < minWindow {
			h.mu.Lock()
			h.advanceWindow(now) // starts a new window if the current one is over
			h.start()
			h.batching.Store(h.flushing)
			h.mu.Unlock()
		}
		h.burstCount, h.burstStart = 0, now
	}
	h.route()
}

// route delivers all unrouted changes to the groups that they match.
func (h *hub) route() {
	h.routes.Lock()
	defer h.routes.Unlock()
	last, n := h.log.last.Load(), h.routed.Load()
	if last == n {
		return
	}
	lengths := h.lengths
	if len(lengths) > 0 && lengths[0].length == 0 {
		g := h.groups[""]
		g.count.Store(last - g.before)
		h.notify(g)
		lengths = lengths[1:]
	}
	if len(lengths) > 0 {
		oldest := h.log.oldest()
		if b := h.sched.backlog.Load(); b != nil { // lagging watches can still read older changes from the backlog
			oldest = min(oldest, b.since.Load())
		}
		for n++; n <= last; n++ {
			h.routeChange(lengths, n, oldest)
		}
	}
	h.routed.Store(last)
}

// routeChange adds change n to every group whose prefix matches its key.
func (h *hub) routeChange(lengths []prefixLength, n, oldest uint64) {
	c, _, held := h.log.at(n)
	if !held { // the log has dropped the change, so any group may have missed it
		for prefix, g := range h.groups {
			if prefix != "" {
				g.add(n, oldest)
				h.notify(g)
			}
		}
		return
	}
	key := c.Key()
	for _, l := range lengths {
		if l.length > len(key) {
			return
		}
		if g := h.groups[key[:l.length]]; g != nil {
			g.add(n, oldest)
			h.notify(g)
		}
	}
}

// notify wakes the parked watches of g, either immediately or at the end of the window.
func (h *hub) notify(g *group) {
	// If no watch is asleep, there is nothing to do. A watch that goes to sleep after
	// this check first looks for new changes, so it cannot miss this one.
	if !g.waiting.Load() || g.queued.Load() {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	inline := (!h.flushing || h.woken < maxInlineWakes) && h.advanceWindow(time.Now())
	if inline {
		if n := g.wake(maxInlineWakes); n > 0 {
			h.woken += n
			return
		}
	}
	g.queued.Store(true)
	h.ready = append(h.ready, g)
	h.start()
	if !inline && h.flushing {
		h.batching.Store(true)
	}
}

// advanceWindow starts a new window if the current one is over, and reports whether
// watches may still be woken inline in it. The caller must hold h.mu.
func (h *hub) advanceWindow(now time.Time) bool {
	if length := h.windowLength(); now.Sub(h.window) >= length {
		h.window, h.woken = now, 0
	}
	return h.woken < maxInlineWakes
}

// windowLength returns the length of the current window.
func (h *hub) windowLength() time.Duration {
	return min(max(time.Duration(h.woken)*wakePause, minWindow), maxWindow)
}

// start starts the flush goroutine unless it is running. The caller must hold h.mu.
func (h *hub) start() {
	if h.flushing || h.closed.Load() {
		return
	}
	h.flushing = true
	h.wg.Go(h.flush)
}

// flush routes changes and wakes the watches of the ready groups at the end of each
// window. It exits when the load drops or no watches remain.
func (h *hub) flush() {
	t := time.NewTimer(maxWindow)
	defer t.Stop()
	var ready []*group
	var due []*watch
	known := h.routed.Load()
	h.mu.Lock()
	for pause := h.woken >= maxInlineWakes || len(h.ready) == 0; ; pause = true {
		if pause {
			t.Reset(time.Until(h.window.Add(h.windowLength())))
			h.mu.Unlock()
			select {
			case <-t.C:
			case <-h.full:
			case <-h.stop:
				return
			}
			h.route()
			h.mu.Lock()
			h.advanceWindow(time.Now())
		}
		ready, h.ready = h.ready, ready[:0]
		h.mu.Unlock()
		due = due[:0]
		for i, g := range ready {
			// Clear the flag before taking the sleeping watches. In the other order, a
			// watch that goes to sleep in between would not be woken by the next
			// change.
			g.queued.Store(false)
			due = g.unpark(due)
			ready[i] = nil
		}
		for i, w := range due {
			if i > 0 && i%wakeBatch == 0 {
				runtime.Gosched()
			}
			w.signal()
			due[i] = nil
		}
		was := known
		known = h.routed.Load()
		h.mu.Lock()
		h.woken += len(due)
		if known-was >= idleChanges && h.size.Load() > 0 || len(h.ready) > 0 {
			continue
		}
		h.mu.Unlock()
		if h.stopFlushing() {
			return
		}
		h.mu.Lock()
	}
}

// stopFlushing makes writers deliver their changes to watches themselves again, and
// returns true. It does nothing and returns false if more watches are waiting to be
// woken.
func (h *hub) stopFlushing() bool {
	h.owner.Lock()
	defer h.owner.Unlock()
	h.route()
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.ready) > 0 {
		return false
	}
	h.flushing = false
	h.batching.Store(false)
	return true
}

// close wakes all watches so that they return an error. The caller must hold the
// keyspace's mutex.
func (h *hub) close() {
	h.mu.Lock()
	h.sched.mu.Lock()
	first := !h.closed.Swap(true) // set under both locks, so that no goroutine starts afterwards
	h.sched.mu.Unlock()
	h.mu.Unlock()
	if !first {
		return
	}
	close(h.stop)
	for _, g := range h.groups {
		g.mu.Lock()
		for _, w := range g.watches {
			w.signal()
		}
		g.mu.Unlock()
	}
}

// wait blocks until the goroutines of the closed hub have exited.
func (h *hub) wait() { h.wg.Wait() }
