package outbox

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
)

// Announcements holds the dots to announce with IHAVE. They wait in a batch until Flush, except for
// those of large ops.
type Announcements struct {
	batch   []crdt.Span // unsorted
	since   int64       // when the oldest span of batch was added
	flushed bool
	large   []crdt.Span
}

// mergeBack is how far Add searches back for a span to extend. The batch has about one recent span per
// active writer, so mergeBack is roughly the number of concurrent writers that are handled well.
const mergeBack = 32

// Add adds sp to the batch. It reports false if that would exceed the limit of spans.
func (a *Announcements) Add(now int64, sp crdt.Span, limit int) bool {
	if len(a.batch) == 0 {
		a.since = now
	}
	for i := len(a.batch) - 1; i >= max(0, len(a.batch)-mergeBack); i-- {
		if last := &a.batch[i]; last.Inc == sp.Inc && last.Hi+1 == sp.Lo {
			last.Hi = sp.Hi
			return true
		}
	}
	if len(a.batch) >= limit {
		return false
	}
	a.batch = append(a.batch, sp)
	return true
}

// AddLarge announces a large op in the next frame. It reports false if that would exceed the limit of spans.
func (a *Announcements) AddLarge(op *crdt.Op, limit int) bool {
	if len(a.large)+len(op.Covers) >= limit {
		return false
	}
	a.large = append(append(a.large, crdt.Span{Inc: op.Dot.Inc, Lo: op.Dot.Seq, Hi: op.Dot.Seq}), op.Covers...)
	return true
}

// Remove removes dots from the batch, because the peer has them.
func (a *Announcements) Remove(dots crdt.Dots) {
	if len(a.batch) > 0 {
		a.batch = dotset.Minus(dotset.Of(a.batch), dots)
		a.flushed = a.flushed && len(a.batch) > 0
	}
}

// Clear empties the batch, because the peer has everything.
func (a *Announcements) Clear() { a.batch, a.flushed = a.batch[:0], false }

// ExtractWriters removes and returns the batch's dots of those writers that occur in dots.
func (a *Announcements) ExtractWriters(dots crdt.Dots) crdt.Dots {
	var found []crdt.Span
	for _, sp := range a.batch {
		if slices.ContainsFunc(dots, func(d crdt.Span) bool { return d.Inc == sp.Inc }) {
			found = append(found, sp)
		}
	}
	if len(found) == 0 {
		return nil
	}
	extracted := dotset.Of(found)
	a.Remove(extracted)
	return extracted
}

// Spans returns the size of the batch.
func (a *Announcements) Spans() int { return len(a.batch) }

// Waiting reports whether the batch waits for Flush, and since when.
func (a *Announcements) Waiting() (since int64, ok bool) {
	return a.since, len(a.batch) > 0 && !a.flushed
}

// Flush makes the batch due, unless it is empty.
func (a *Announcements) Flush() { a.flushed = len(a.batch) > 0 }

// Pending reports whether Take has a result.
func (a *Announcements) Pending() bool { return a.flushed || len(a.large) > 0 }

// Take removes and returns the batch, if it is due, and the dots of the large ops.
func (a *Announcements) Take() (batch, large crdt.Dots) {
	if a.flushed {
		batch = dotset.Of(a.batch)
		a.Clear()
	}
	if len(a.large) > 0 {
		large = dotset.Of(a.large)
		a.large = a.large[:0]
	}
	return batch, large
}
