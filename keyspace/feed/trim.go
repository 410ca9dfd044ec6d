package feed

import (
	"bytes"
	"strings"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// The log is also the source of a key's history. For that purpose it retains the changes of
// the last historyAge, and at least historyChanges, even if no watch can use them.
const (
	historyAge     = 30 * time.Second
	historyChanges = 4096
)

// A cursorRange bounds the cursors from which clients may still resume. Only watches issue
// cursors, so a change is of no use to any client unless a watch was open at or before it.
//
// The zero value contains only Feed.Start, which a client may hold without having opened a
// watch (see EmptyCursor). A log that has never overflowed is therefore never trimmed.
type cursorRange struct {
	watches int    // open watches; while there are any, the range has no upper bound
	low     uint64 // change number of the lowest cursor
	high    uint64 // change number of the highest cursor of the closed watches
}

// usable reports whether a log that starts at change oldest can serve a cursor in r.
func (r *cursorRange) usable(oldest uint64) bool { return r.watches > 0 || r.high+1 >= oldest }

// open records a new watch that starts after change n.
func (r *cursorRange) open(n, oldest uint64) {
	if !r.usable(oldest) || n < r.low {
		r.low = n
	}
	r.watches++
}

// close records the end of a watch. The argument last is the number of the newest change.
func (r *cursorRange) close(last uint64) { r.watches, r.high = r.watches-1, last }

// needs reports whether a watch may need the log's oldest change, which has the given number.
func (r *cursorRange) needs(oldest uint64) bool { return r.usable(oldest) && oldest > r.low }

// Trim drops the old changes that no watch can use, and reduces the memory that the other
// old changes retain. It never causes a resync. The keyspace calls it periodically, and must
// not hold its mutex.
func (f *Feed) Trim(now time.Time) {
	for range MaxChanges / watchChanges { // enough for a full log
		if !f.trimStep(now.Add(-historyAge).UnixMilli()) {
			return
		}
	}
}

// trimStep processes up to watchChanges changes, and reports whether more may remain.
func (f *Feed) trimStep(beforeMs int64) (more bool) {
	f.owner.Lock()
	defer f.owner.Unlock()
	l := &f.log
	isOld := func(n uint64) bool { return n <= l.last.Load() && l.slot(n).at < beforeMs }
	for range watchChanges {
		oldest := l.oldest()
		if l.len() > historyChanges && !f.cursors.needs(oldest) && isOld(oldest) {
			l.dropOldest()
			continue
		}
		n := max(f.aged+1, oldest)
		if !isOld(n) {
			return false
		}
		l.slot(n).detach()
		f.aged = n
	}
	return true
}

// detach prepares a change for staying in the log indefinitely. It drops the cached event,
// and replaces a deleted or overwritten cell with a copy.
//
// The garbage collector does not move objects. After a mass deletion, each of the few cells
// in the log would keep a whole span of the heap (8 KiB) in use, which adds up to many times
// maxLogBytes. The copies are allocated together, so they share spans.
func (s *logSlot) detach() {
	s.event.Store(nil)
	if prev := s.prev.Load(); s.gone && prev != nil {
		s.prev.Store(cloneCell(prev))
	}
}

func cloneCell(c *crdt.Cell) *crdt.Cell {
	clone := *c
	clone.Key, clone.Path, clone.Value = strings.Clone(c.Key), strings.Clone(c.Path), bytes.Clone(c.Value)
	return &clone
}
