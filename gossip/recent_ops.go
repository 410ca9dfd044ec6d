package gossip

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// A RecentOp is a buffered recent op, with the time at which it was received or written
// here.
type RecentOp struct {
	Op *crdt.Op
	At time.Time
}

// RecentOps returns the buffered recent ops that may affect key, newest first. These
// are the ops for that key and all multi-key ops. Ops are buffered only while there is
// a link, and only within Limits.RingOps, RingBytes and RingAge. RecentOps scans the
// whole buffer.
func (r *Replicator) RecentOps(key string) (ops []RecentOp) {
	if len(r.sortedLinks) == 0 { // the buffer has at most the first ops
		return nil
	}
	for i := r.ring.ops.Len() - 1; i >= 0; i-- {
		if s := r.ring.at(i); s.op.Key == key || s.op.Key == "" {
			ops = append(ops, RecentOp{s.op, r.wallTime(s.at)})
		}
	}
	return ops
}

// ForgetRecentOps drops the buffered ops up to the newest one that has a cell for which match is
// true. A peer that still lacks one of them gets it by anti-entropy.
func (r *Replicator) ForgetRecentOps(match func(*crdt.Cell) bool) {
	r.data.Flush() // the Merkle tree refers to a removed cell until its removal has left the queue
	n := r.ring.ops.Len()
	for ; n > 0; n-- {
		if op := r.ring.at(n - 1).op; op.Cell != nil && match(op.Cell) || slices.ContainsFunc(op.More, match) {
			break
		}
	}
	for range n {
		r.ring.drop()
	}
}

// RecentSince returns the arrival time of the oldest op that RecentOps can return, or
// the zero time if there is none.
func (r *Replicator) RecentSince() time.Time {
	if r.ring.ops.Len() == 0 || len(r.sortedLinks) == 0 {
		return time.Time{}
	}
	return r.wallTime(r.ring.at(0).at)
}

// wallTime converts ns from the Replicator's monotonic time (nowNs) to wall time,
// according to the current setting of the wall clock.
func (r *Replicator) wallTime(ns int64) time.Time { return time.Unix(0, r.wallNs-(r.nowNs-ns)) }
