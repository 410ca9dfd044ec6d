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

// maxScans is how many large replies may be collected at once.
const maxScans = 2

// BeginScan waits until the caller may collect further pages of a large reply. A node without a
// replica receives a copy of each page, so every reader of a range would otherwise hold all of it.
// Unless BeginScan fails, the caller must call end after the last page.
func (b *Budget) BeginScan(ctx context.Context) (end func(), err error) {
	if b.MaxMemory() <= 0 {
		return func() {}, nil
	}
	b.scansOnce.Do(func() { b.scans = make(chan struct{}, maxScans) })
	select {
	case b.scans <- struct{}{}:
		return func() { <-b.scans }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
