package unread

import (
	"context"
	"sync"
)

// MinEncodingSize is the size of the smallest reply that waits for its turn to be encoded.
const MinEncodingSize = 256 << 10

// encodings is the queue of the replies that are about to be encoded.
type encodings struct {
	mu       sync.Mutex // protects the fields below
	changed  sync.Cond
	queued   uint64 // number of replies that have entered the queue
	admitted uint64 // number of replies that have left it
	bytes    int64  // total size of the replies that are being encoded
}

// BeginEncoding waits until a reply of about size bytes may be encoded. The caller must call end
// afterwards, and do no I/O in between.
//
// The values of a reply are shared with the store until they are encoded, and [Budget.Hold] counts
// the reply only after that. Without this queue, every reader of a large range would have a copy of
// it at the same time. The replies that are being encoded get a sixteenth of the memory limit, and a
// larger one is encoded alone.
func (b *Budget) BeginEncoding(size int64) (end func()) {
	if size < MinEncodingSize {
		return func() {}
	}
	limit := b.MaxMemory() / 16
	if limit <= 0 {
		limit = DefaultLimit / 4
	}
	e := &b.encodings
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.changed.L == nil {
		e.changed.L = &e.mu
	}
	turn := e.queued
	e.queued++
	for turn != e.admitted || e.bytes > 0 && e.bytes+size > limit {
		e.changed.Wait()
	}
	e.admitted++
	e.bytes += size
	e.changed.Broadcast()
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.bytes -= size
		e.changed.Broadcast()
	}
}

// MaxScans is how many large replies may be collected at once.
const MaxScans = 2

// A Scan is one read that collects its reply in several calls. A node without a replica receives a
// copy of each part, so large scans take turns: otherwise every reader of a range would hold all of it.
//
// The zero Scan is ready for use. A Scan is not safe for concurrent use.
type Scan struct {
	size   int
	turns  chan struct{} // Budget.scans while the scan has a turn, and otherwise nil
	exempt int64         // the bytes that the scan has added to budget.exempt
	budget *Budget
}

// Add counts size more bytes as collected.
func (s *Scan) Add(size int) { s.size += size }

// Size returns the number of bytes that the scan has collected.
func (s *Scan) Size() int { return s.size }

// NeedsTurn reports whether the scan is large and has no turn yet.
func (s *Scan) NeedsTurn() bool { return s.size >= MinEncodingSize && s.turns == nil }

// HasTurn reports whether the scan makes other scans wait.
func (s *Scan) HasTurn() bool { return s.turns != nil }

// End releases the scan's turn, if it has one, and resets the scan. Call it once the collected
// values have been encoded or dropped. If the turn ended with the last page, the replies that
// wait for [Budget.BeginEncoding] would accumulate without a bound.
func (s *Scan) End() {
	if s.turns != nil {
		<-s.turns
	}
	if s.exempt > 0 {
		s.budget.exempt.Add(-s.exempt)
	}
	*s = Scan{}
}

// exemptDivisor is the memory limit divided by the total size of the scans that [Budget.Exempt] admits.
const exemptDivisor = 16

// Exempt reports whether s may collect more without a turn, because all such scans together are
// small for the memory limit. It is for scans that would keep a turn for many round trips.
func (b *Budget) Exempt(s *Scan) bool {
	growth := int64(s.size) - s.exempt
	if b.exempt.Add(growth) > b.MaxMemory()/exemptDivisor {
		b.exempt.Add(-growth)
		return false
	}
	s.exempt, s.budget = int64(s.size), b
	return true
}

// AwaitTurn waits until s may collect more. Only a large scan in a process with a memory limit has
// to wait. The caller must call [Scan.End] before it waits for a client or for a change.
func (b *Budget) AwaitTurn(ctx context.Context, s *Scan) error {
	if !s.NeedsTurn() || b.MaxMemory() <= 0 {
		return nil
	}
	b.scansOnce.Do(func() { b.scans = make(chan struct{}, MaxScans) })
	select {
	case b.scans <- struct{}{}:
		s.turns = b.scans
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
