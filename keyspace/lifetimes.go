package keyspace

import (
	"container/heap"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/container/shrink"
	"github.com/meshkv/meshkv/internal/model/cellblock"
	"github.com/meshkv/meshkv/keyspace/cells"
)

// collectAfter is how long an expired cell stays hidden before its writer removes it
// with an op.
const collectAfter = time.Minute

// clockStep is how far the wall clock must go backwards before expired cells are
// re-evaluated.
const clockStep = time.Second

// lifetimes tracks the live cells that have a TTL or are ephemeral. It records which of
// them watches consider hidden, and which are due for garbage collection. It never
// changes the replica, performs no I/O, and is not safe for concurrent use.
type lifetimes struct {
	index   *cells.Index                          // the live cells, which lifetimes keeps informed of the hidden ones
	byOwner map[crdt.Inc]*trackedCells            // tracked cells by writer; no element is empty
	hidden  shrink.Map[crdt.Dot, crdt.Visibility] // hidden cells, including untracked ones that a crdt.Resolution hides
	// hiddenSums holds, for each set, map or other multi-cell key, the hash of its
	// hidden cells. The key's version is the hash of its visible cells, which
	// Keyspace.summaryOf computes by subtracting this hash from that of all cells.
	hiddenSums shrink.Map[string, cells.Sum]
	due        dueHeap // upcoming expiry times
	garbage    dueHeap // upcoming collection times of the cells that have expired
	monoMs     int64   // monotonic time of the last tick, in ms since the keyspace was opened

	tracked         int   // number of cells in byOwner
	ephemeral       int   // number of those that are ephemeral
	hiddenBytes     int64 // size of the cells in hidden
	hiddenPermanent int   // number of cells in hidden that have no TTL and are not ephemeral
}

// trackedCells describes the tracked cells of one writer.
type trackedCells struct {
	count     int
	ephemeral shrink.Map[uint64, *crdt.Cell] // by sequence number
}

// A dueCell schedules the expiry or the garbage collection of a cell. It names the cell by its
// dot, so that compaction can move the cell, and Go's garbage collector need not scan the schedule.
type dueCell struct {
	at     int64 // when the action is due, in Unix milliseconds
	monoMs int64 // the cell's expiry by the monotonic clock, in ms since the keyspace was opened
	dot    crdt.Dot
}

type dueHeap []dueCell

func (h dueHeap) Len() int           { return len(h) }
func (h dueHeap) Less(i, j int) bool { return h[i].at < h[j].at }
func (h dueHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *dueHeap) Push(x any)        { *h = append(*h, x.(dueCell)) }
func (h *dueHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// add is heap.Push without its allocation.
func (h *dueHeap) add(d dueCell) {
	*h = append(*h, d)
	heap.Fix(h, len(*h)-1)
}

// takeDue removes and returns the earliest entry, if it is due at nowMs.
func (h *dueHeap) takeDue(nowMs int64) (d dueCell, ok bool) {
	if len(*h) == 0 || (*h)[0].at > nowMs {
		*h = shrink.Slice(*h)
		return d, false
	}
	return heap.Pop(h).(dueCell), true
}

func newLifetimes(index *cells.Index) *lifetimes {
	l := &lifetimes{index: index, byOwner: make(map[crdt.Inc]*trackedCells)}
	index.SkipHidden(func(c *crdt.Cell) bool { return !l.visible(c) })
	return l
}

func permanent(c *crdt.Cell) bool { return c.Expires == 0 && !c.Ephemeral() }

// add starts tracking c if it has a TTL or is ephemeral. owner is the state of its
// writer.
func (l *lifetimes) add(c *crdt.Cell, nowMs int64, owner crdt.OwnerState) {
	if permanent(c) {
		return
	}
	cells := l.byOwner[c.Dot.Inc]
	if cells == nil {
		cells = new(trackedCells)
		l.byOwner[c.Dot.Inc] = cells
	}
	cells.count++
	if c.Ephemeral() {
		cells.ephemeral.Set(c.Dot.Seq, c)
		l.ephemeral++
	}
	l.tracked++
	l.set(c, crdt.Visible(c, nowMs, owner))
	if c.Expires != 0 {
		l.schedule(c, nowMs)
	}
}

// addBlock calls add for the cells of b, and appends the keys of those that hide their
// older siblings to keys.
func (l *lifetimes) addBlock(b *cellblock.Block, nowMs int64, keys []string) []string {
	if b.Permanent() {
		return keys
	}
	var c crdt.Cell
	for i := range b.Len() {
		if l.add(b.View(i, &c), nowMs, crdt.OwnerAlive); c.HidesOlder() {
			keys = append(keys, c.Key)
		}
	}
	return keys
}

// schedule makes takeExpired return the tracked cell c when it expires, and takeGarbage
// return it when it is due for garbage collection.
func (l *lifetimes) schedule(c *crdt.Cell, nowMs int64) {
	l.due.add(dueCell{at: c.Expires, monoMs: l.monoMs + max(c.Expires-nowMs, 0), dot: c.Dot})
}

// remove stops tracking a cell that is no longer live. Its heap entry is discarded when
// it comes due, or by compact.
func (l *lifetimes) remove(c *crdt.Cell) {
	if l.mayBeHidden(c) {
		l.set(c, crdt.Shown)
	}
	if permanent(c) {
		return
	}
	cells := l.byOwner[c.Dot.Inc]
	if c.Ephemeral() {
		cells.ephemeral.Delete(c.Dot.Seq)
		l.ephemeral--
	}
	if cells.count--; cells.count == 0 {
		delete(l.byOwner, c.Dot.Inc)
	}
	l.tracked--
	l.compact()
}

// compact rebuilds the heaps when most entries belong to removed cells. Otherwise a key
// whose TTL is renewed repeatedly would accumulate entries.
func (l *lifetimes) compact() {
	if len(l.due)+len(l.garbage) < max(16, 4*l.tracked) {
		return
	}
	for _, h := range [...]*dueHeap{&l.due, &l.garbage} {
		*h = shrink.Slice(slices.DeleteFunc(*h, func(d dueCell) bool { return !l.index.Has(d.dot) }))
		heap.Init(h)
	}
}

// visible reports whether c is visible according to what has been published to watches.
func (l *lifetimes) visible(c *crdt.Cell) bool {
	if !l.mayBeHidden(c) {
		return true
	}
	return !l.hidden.Has(c.Dot)
}

// mayBeHidden spares most writes of plain values a lookup in l.hidden.
func (l *lifetimes) mayBeHidden(c *crdt.Cell) bool {
	return l.hiddenPermanent > 0 || l.hidden.Len() > 0 && !permanent(c)
}

// takeExpired returns the cells that have expired since the last call.
func (l *lifetimes) takeExpired(nowMs int64) (expired []*crdt.Cell) {
	for d, ok := l.due.takeDue(nowMs); ok; d, ok = l.due.takeDue(nowMs) {
		if c := l.index.ByDot(d.dot); c != nil {
			expired = append(expired, c)
			d.at += collectAfter.Milliseconds()
			l.garbage.add(d)
		}
	}
	return expired
}

// takeGarbage returns the cells that are due for garbage collection. Collection must be due
// by both the wall clock nowMs and the monotonic clock monoMs, which counts milliseconds since
// the keyspace was opened.
func (l *lifetimes) takeGarbage(nowMs, monoMs int64) (garbage []*crdt.Cell) {
	l.monoMs = monoMs
	for d, ok := l.garbage.takeDue(nowMs); ok; d, ok = l.garbage.takeDue(nowMs) {
		switch early := d.monoMs + collectAfter.Milliseconds() - monoMs; {
		case !l.index.Has(d.dot):
		case early > 0:
			d.at = nowMs + early
			l.garbage.add(d)
		default:
			garbage = append(garbage, l.index.ByDot(d.dot))
		}
	}
	return garbage
}

// rewind reschedules all cells after the wall clock has gone backwards. It returns the
// cells that were hidden as expired but have not expired by the corrected clock.
func (l *lifetimes) rewind(nowMs int64) (early []*crdt.Cell) {
	for _, d := range l.garbage {
		if c := l.index.ByDot(d.dot); c != nil {
			d.at = c.Expires
			l.due.add(d)
		}
	}
	l.garbage = nil
	for _, d := range l.due {
		if d.at > nowMs && l.hidden.Get(d.dot) == crdt.HiddenExpired && l.index.Has(d.dot) {
			early = append(early, l.index.ByDot(d.dot))
		}
	}
	slices.SortFunc(early, func(a, b *crdt.Cell) int { return a.Dot.Compare(b.Dot) })
	return early
}

// nextDue returns when a cell next expires or is due for garbage collection, in Unix
// milliseconds. ok is false if nothing is scheduled.
func (l *lifetimes) nextDue() (ms int64, ok bool) {
	for _, h := range [...]dueHeap{l.due, l.garbage} {
		if len(h) > 0 && (!ok || h[0].at < ms) {
			ms, ok = h[0].at, true
		}
	}
	return ms, ok
}

// retryCollect schedules another collection attempt for c at the given time.
func (l *lifetimes) retryCollect(c *crdt.Cell, at int64) { l.garbage.add(dueCell{at: at, dot: c.Dot}) }

// hasEphemeralsOfOthers reports whether a writer other than self has an ephemeral cell.
func (l *lifetimes) hasEphemeralsOfOthers(self crdt.Inc) bool {
	if l.ephemeral == 0 {
		return false
	}
	own := l.byOwner[self]
	return own == nil || own.ephemeral.Len() < l.ephemeral
}

// ownedBy returns the ephemeral cells of inc in ascending dot order.
func (l *lifetimes) ownedBy(inc crdt.Inc) []*crdt.Cell {
	if l.byOwner[inc] == nil {
		return nil
	}
	return slices.SortedFunc(shrink.Values(&l.byOwner[inc].ephemeral), func(a, b *crdt.Cell) int { return a.Dot.Compare(b.Dot) })
}

// set records the visibility of a live cell and reports whether it changed.
func (l *lifetimes) set(c *crdt.Cell, v crdt.Visibility) (changed bool) {
	old := l.hidden.Get(c.Dot)
	if v == crdt.Shown {
		l.hidden.Delete(c.Dot)
	} else {
		l.hidden.Set(c.Dot, v)
	}
	switch {
	case old == crdt.Shown && v != crdt.Shown:
		l.hiddenBytes += cells.Bytes(c)
		if permanent(c) {
			l.hiddenPermanent++
		}
	case old != crdt.Shown && v == crdt.Shown:
		l.hiddenBytes -= cells.Bytes(c)
		if permanent(c) {
			l.hiddenPermanent--
		}
	}
	if (old == crdt.Shown) != (v == crdt.Shown) && c.Kind != crdt.KindRegister {
		l.updateHiddenSum(c, v != crdt.Shown)
		l.index.Refresh(c)
	}
	return old != v
}

// updateHiddenSum adds c to, or removes it from, the hash of its key's hidden cells.
func (l *lifetimes) updateHiddenSum(c *crdt.Cell, hidden bool) {
	sum := l.hiddenSums.Get(c.Key)
	if hidden {
		sum = sum.Plus(cells.SumOf(c.Dot))
	} else {
		sum = sum.Minus(cells.SumOf(c.Dot))
	}
	if sum == (cells.Sum{}) {
		l.hiddenSums.Delete(c.Key)
	} else {
		l.hiddenSums.Set(c.Key, sum)
	}
}
