package outbox

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// Limits of a link's send queue.
const (
	// coalesceAbove is the queue length above which ops are indexed by key and
	// coalesced. A link whose queue stays short thus avoids the cost of the index.
	coalesceAbove = 32
	// maxCoverSpans limits how many ranges of op IDs a merged op may stand for (see
	// Op.Covers), which bounds the cost of merging another op into it. At the limit,
	// the next op for the key is queued separately.
	maxCoverSpans = 32
	// MaxCovers limits the total number of ranges of op IDs that the merged ops in
	// a queue stand for (see Op.Covers).
	//
	// Merging delivers op IDs out of order. Until the queue drains, each range is
	// therefore a separate interval in the receiver's version vector, and the receiver
	// scans all intervals for every op that it applies. Beyond the limit, it is cheaper
	// to drop the queue and run an anti-entropy round.
	MaxCovers = 4096
)

// A queue is a FIFO of ops to send on one link. When two ops for the same key are
// coalesced, the result takes the position of the older one. The zero value is an empty
// queue.
type queue struct {
	ops  []*crdt.Op // the queued ops are ops[head:]
	head int
	base int // number of slots trimmed from the front of ops so far
	// keys maps a key to the position of its latest op, which is q.base plus the op's
	// index in q.ops. The map is nil while the queue is short.
	keys      map[string]int
	bytes     int   // approximate encoded size of the queued ops
	spans     int   // total number of ranges of op IDs that the merged ops stand for; see coverSpans
	coalesced int64 // cumulative number of ops that were coalesced
}

// OpBytes returns the approximate encoded size of op.
func OpBytes(op *crdt.Op) int {
	n := 48 + len(op.Key) + 12*(len(op.Covers)+len(op.Removes))
	if op.Cell != nil {
		n += len(op.Cell.Path) + len(op.Cell.Value)
	}
	if len(op.More) > 0 {
		n += len(op.Cell.Key) // a batch has no Op.Key, so count its first cell's key
	}
	if op.Seen != nil {
		n += 14 * len(*op.Seen)
	}
	for _, c := range op.More {
		n += 16 + len(c.Key) + len(c.Path) + len(c.Value)
	}
	return n
}

// coverSpans returns the number of separate intervals that op may add to a receiver's
// version vector, besides the op's own ID. A batch adds none, because its IDs are
// consecutive.
func coverSpans(op *crdt.Op) int {
	if len(op.More) > 0 {
		return 0
	}
	return len(op.Covers)
}

// len returns the number of queued ops.
func (q *queue) len() int { return len(q.ops) - q.head }

// push appends op to the queue, or coalesces it with a queued op for the same key.
func (q *queue) push(op *crdt.Op) {
	if q.keys == nil && q.len() >= coalesceAbove { // the link is falling behind: index and coalesce the backlog
		waiting := q.ops[q.head:]
		*q = queue{keys: make(map[string]int, 2*len(waiting)), ops: make([]*crdt.Op, 0, 2*len(waiting)), coalesced: q.coalesced}
		for _, op := range waiting {
			q.push(op)
		}
	}
	if q.keys != nil && canCoalesce(op) {
		if at, ok := q.keys[op.Key]; ok {
			last := &q.ops[at-q.base]
			if merged := coalesce(*last, op); merged != nil {
				q.account(*last, -1)
				q.account(merged, 1)
				*last = merged
				q.coalesced++
				return
			}
		}
		q.keys[op.Key] = q.base + len(q.ops)
	}
	q.ops = append(q.ops, op)
	q.account(op, 1)
}

// account updates the queue's totals when op is added (sign 1) or removed (sign -1).
func (q *queue) account(op *crdt.Op, sign int) {
	q.bytes += sign * OpBytes(op)
	q.spans += sign * coverSpans(op)
}

// canCoalesce reports whether op may be merged with other ops for its key. Causally
// ordered ops may not, because they must keep their order.
func canCoalesce(op *crdt.Op) bool { return op.Key != "" && op.Seen == nil }

// coalesce merges two ops with crdt.Coalesce. It returns nil if they cannot be merged
// or the result would be too large.
func coalesce(older, newer *crdt.Op) *crdt.Op {
	if len(older.Covers)+len(newer.Covers) >= maxCoverSpans || len(older.Removes)+len(newer.Removes) > 2*maxCoverSpans {
		return nil
	}
	merged := crdt.Coalesce(older, newer)
	if merged == nil || merged.Covers.Len() > crdt.MaxCovers {
		return nil
	}
	return merged
}

// peek returns the next op to send, or nil if the queue is empty.
func (q *queue) peek() *crdt.Op {
	if q.len() == 0 {
		return nil
	}
	return q.ops[q.head]
}

// pop removes the op at the head of the queue.
func (q *queue) pop() {
	op := q.ops[q.head]
	q.account(op, -1)
	if at, ok := q.keys[op.Key]; ok && at == q.base+q.head {
		delete(q.keys, op.Key)
	}
	q.ops[q.head] = nil
	q.head++
	switch {
	case q.head == len(q.ops):
		if cap(q.ops) > 1024 {
			q.ops = nil
		}
		q.base, q.ops, q.head, q.keys = 0, q.ops[:0], 0, nil
	case q.head >= 64 && q.head > len(q.ops)/2: // the front half is unused; compact the slice
		q.ops = slices.Delete(q.ops, 0, q.head)
		q.base += q.head
		q.head = 0
	}
}

// extract removes and returns, in queue order, the ops for which the function match
// returns true.
func (q *queue) extract(match func(*crdt.Op) bool) (out []*crdt.Op) {
	if !slices.ContainsFunc(q.ops[q.head:], match) {
		return nil
	}
	waiting := q.ops[q.head:]
	q.reset()
	for _, op := range waiting {
		if match(op) {
			out = append(out, op)
		} else {
			q.push(op)
		}
	}
	return out
}

// reset discards all queued ops.
func (q *queue) reset() { *q = queue{coalesced: q.coalesced} }
