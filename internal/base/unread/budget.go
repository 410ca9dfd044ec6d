// Package unread deals with clients that do not read. A [Budget] bounds the memory of the
// replies that wait for them, and [Discard] lets an error reach a client that is still writing.
package unread

import (
	"container/list"
	"io"
	"sync"
	"sync/atomic"
)

const (
	// DefaultLimit is the limit of a Budget in a process without a memory limit, in bytes.
	DefaultLimit = 1 << 30
	// MinSize is the size of the smallest reply that counts. Smaller ones take no lock.
	MinSize = 16 << 10
)

// A Budget bounds the total size of the replies that are being sent. If a new reply exceeds
// the limit, the Budget closes the connections of the oldest ones. Making the new reply wait
// would free no memory, and would let clients that do not read delay those that do.
//
// A Budget is safe for concurrent use.
type Budget struct {
	// MaxMemory returns the memory limit of the process, or 0. The replies get a quarter.
	MaxMemory func() int64
	// Evicted is called for each reply that is given up.
	Evicted func()
	// LimitReads makes [Budget.CheckRead] reject a read that could exceed the memory limit.
	LimitReads bool
	// LargeRead is called instead if LimitReads is false, perhaps often, with the size that the read has exceeded.
	LargeRead func(limit int64)

	encodings encodings
	scans     chan struct{} // has an element for each scan in progress
	exempt    atomic.Int64  // bytes that scans have collected under Exempt
	scansOnce sync.Once     // makes scans

	mu    sync.Mutex // protects the fields below
	total int64
	holds list.List // of *Hold, oldest first
}

// A Hold counts one reply against a Budget. It is nil for a small reply.
type Hold struct {
	budget  *Budget
	conn    io.Closer
	size    int64
	element *list.Element // nil once it no longer counts; protected by budget.mu
	ended   sync.Once     // keeps conn from being closed after Release has returned
}

// Hold counts a reply of size bytes until it is released. The newest reply always fits.
func (b *Budget) Hold(conn io.Closer, size int) *Hold {
	if size < MinSize {
		return nil
	}
	limit := b.MaxMemory() / 4
	if limit <= 0 {
		limit = DefaultLimit
	}
	h := &Hold{budget: b, conn: conn, size: int64(size)}
	var evicted []*Hold
	b.mu.Lock()
	for b.total += h.size; b.total > limit && b.holds.Len() > 0; {
		oldest := b.holds.Front().Value.(*Hold)
		oldest.removeLocked()
		evicted = append(evicted, oldest)
	}
	h.element = b.holds.PushBack(h)
	b.mu.Unlock()
	for _, old := range evicted {
		old.ended.Do(func() {
			b.Evicted()
			old.conn.Close()
		})
	}
	return h
}

// Release must be called when the reply has been sent, or has failed.
func (h *Hold) Release() {
	if h == nil {
		return
	}
	h.ended.Do(func() {})
	h.budget.mu.Lock()
	defer h.budget.mu.Unlock()
	h.removeLocked()
}

func (h *Hold) removeLocked() {
	if h.element != nil {
		h.budget.holds.Remove(h.element)
		h.budget.total, h.element = h.budget.total-h.size, nil
	}
}
