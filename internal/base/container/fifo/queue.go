// Package fifo implements a chunked queue that grows without copying its items.
//
// A slice that doubles copies everything in a single push. That causes megabytes of
// copying and page faults, and nodes that share a machine and receive the same writes
// all do it at the same moment. With chunks, every push has about the same cost.
package fifo

// chunkItems is the number of items in a chunk, a power of two. With the 40-byte items
// that meshkv queues, a chunk is 5 KiB. That is cheap to allocate, and wastes little
// memory when partly used.
const (
	chunkShift = 7
	chunkItems = 1 << chunkShift
)

type chunk[T any] [chunkItems]T

// A Queue is a first-in, first-out queue with random access. It is unbounded, so its
// owner must drop items to limit it. The zero value is an empty queue. It is not safe
// for concurrent use.
//
// Items are stored in chunks of 128. A queue that shrinks retains at most one unused
// chunk. Until Reset, it also retains an 8-byte pointer slot for each chunk that it
// needed at its peak.
type Queue[T any] struct {
	// chunks is a ring buffer whose length is a power of two. Items are numbered from 0
	// in push order, and item p is in chunks[p/chunkItems % len(chunks)].
	chunks []*chunk[T]
	head   uint64 // number of the oldest item
	n      int    // number of items, which are numbered head to head+n-1
	spare  *chunk[T]
}

// Len returns the number of items in the queue.
func (q *Queue[T]) Len() int { return q.n }

// At returns a pointer to item i, where 0 is the oldest and i < Len(). The pointer is
// valid until that item is dropped.
func (q *Queue[T]) At(i int) *T {
	p := q.head + uint64(i)
	return &q.chunks[p>>chunkShift&uint64(len(q.chunks)-1)][p&(chunkItems-1)]
}

// Push appends an item.
func (q *Queue[T]) Push(item T) {
	if (q.head+uint64(q.n))&(chunkItems-1) == 0 {
		q.addChunk()
	}
	q.n++
	*q.At(q.n - 1) = item
}

// addChunk appends a chunk, growing the ring if necessary. The last chunk, if any, must
// be full.
func (q *Queue[T]) addChunk() {
	first, end := q.head>>chunkShift, (q.head+uint64(q.n))>>chunkShift
	if end-first == uint64(len(q.chunks)) {
		chunks := make([]*chunk[T], max(1, 2*len(q.chunks)))
		for i := first; i < end; i++ {
			chunks[i&uint64(len(chunks)-1)] = q.chunks[i&uint64(len(q.chunks)-1)]
		}
		q.chunks = chunks
	}
	c := q.spare
	if q.spare = nil; c == nil {
		c = new(chunk[T])
	}
	q.chunks[end&uint64(len(q.chunks)-1)] = c
}

// Drop removes the oldest item and zeroes its slot for the garbage collector. The queue
// must not be empty.
func (q *Queue[T]) Drop() {
	var zero T
	*q.At(0) = zero
	at := q.head >> chunkShift & uint64(len(q.chunks)-1)
	q.head++
	q.n--
	switch {
	case q.head&(chunkItems-1) == 0: // that was the last item of its chunk
		q.spare, q.chunks[at] = q.chunks[at], nil
	case q.n == 0: // an empty queue keeps only the partly used chunk
		q.spare = nil
	}
}

// Reset removes all items and releases all memory.
func (q *Queue[T]) Reset() { *q = Queue[T]{} }
