package swim

import (
	"hash/maphash"
	"sync"
	"time"
)

const (
	dedupWindow     = time.Second // duplicates are dropped for at least this long, and at most twice as long
	maxDedupEntries = 4096        // maximum number of updates remembered per dedupWindow
)

// A dedupFilter drops membership updates that were already received recently. Every
// member retransmits each update about a dozen times, and a duplicate costs memberlist
// as much as the original. A duplicate is let through again after dedupWindow, because
// memberlist may have dropped or rejected the first copy. A dedupFilter is safe for
// concurrent use.
type dedupFilter struct {
	seed maphash.Seed

	mu                sync.Mutex // protects the fields below
	rotated           time.Time  // when current last became previous
	current, previous map[uint64]struct{}
}

func newDedupFilter() *dedupFilter { return &dedupFilter{seed: maphash.MakeSeed()} }

// checkAndAdd reports whether message was received recently, and remembers it if not.
func (s *dedupFilter) checkAndAdd(message []byte, now time.Time) bool {
	sum := maphash.Bytes(s.seed, message)
	s.mu.Lock()
	defer s.mu.Unlock()
	if age := now.Sub(s.rotated); age >= dedupWindow {
		if s.previous = s.current; age >= 2*dedupWindow {
			s.previous = nil
		}
		s.current, s.rotated = make(map[uint64]struct{}), now
	}
	_, inCurrent := s.current[sum]
	_, inPrevious := s.previous[sum]
	if inCurrent || inPrevious {
		return true
	}
	if len(s.current) < maxDedupEntries {
		s.current[sum] = struct{}{}
	}
	return false
}

// filter returns memberlist packet b without the updates that were received recently,
// or nil if nothing remains. It does not retain b.
func (s *dedupFilter) filter(b []byte, now time.Time) []byte {
	if !hasPiggyback(b) {
		if message := withoutCRC(b); isUpdate(message[0]) && s.checkAndAdd(message, now) {
			return nil
		}
		return b
	}
	kept, dropped := make([][]byte, 0, 32), false
	wellFormed := eachMessage(b, func(message []byte) {
		if isUpdate(message[0]) && s.checkAndAdd(message, now) {
			dropped = true
		} else {
			kept = append(kept, message)
		}
	})
	switch {
	case !dropped, !wellFormed, isCorrupt(b): // memberlist reports a damaged packet
		return b
	case len(kept) == 0:
		return nil
	}
	return compound(kept)
}
