package gossip

import (
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
)

// A starting node writes before it has a link. If its first peer got those writes in an anti-entropy round,
// that peer could not forward them as ops, and every other node would need a round too. So a replica keeps
// its first ops, and pushes them on its first links.
//
// In a sparse topology, a node syncs with any members that it knows, and only then dials its neighbors. A write
// in between has the same problem, so the replica also pushes it to those neighbors.

const (
	// maxFirstOps limits the ops that a replica keeps without a link.
	maxFirstOps = 64
	// maxNeighborOpAge is the age up to which a synced replica pushes a first op to a new neighbor. An older op
	// has reached the neighbor's other peers by then, unless there is a partition.
	maxNeighborOpAge = int64(time.Second)
)

// isFirstOp reports whether op is among the first that this replica has written.
func (r *Replicator) isFirstOp(op *crdt.Op) bool {
	return op.Dot.Inc == r.replica.Inc() && op.Dot.Seq <= maxFirstOps
}

// pushFirstOps must be called before a round can start on l. Ops precede the messages of a round in each frame.
func (r *Replicator) pushFirstOps(l *link) {
	if r.join.matched && l.role != RoleTree || l.summaries.PeerEmpty() { // an empty peer copies everything from one source
		return
	}
	for i := range r.ring.ops.Len() {
		entry := r.ring.at(i)
		pushed := entry.at > l.since && l.role != RoleQuiet
		old := r.join.matched && l.since-entry.at > maxNeighborOpAge
		if !pushed && !old && r.isFirstOp(entry.op) {
			r.enqueue(l, entry.op, outbox.OpBytes(entry.op))
		}
	}
}
