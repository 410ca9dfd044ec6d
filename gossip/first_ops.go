package gossip

import (
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
)

// A starting node writes before it has a link. If its first peer got those writes in an anti-entropy round,
// that peer could not forward them as ops, and every other node would need a round too. So a replica keeps
// its first ops, and pushes them on its first links.

// maxFirstOps limits the ops that a replica keeps without a link.
const maxFirstOps = 64

// isFirstOp reports whether op is one that this replica pushes on a new link.
func (r *Replicator) isFirstOp(op *crdt.Op) bool {
	return !r.join.matched && op.Dot.Inc == r.replica.Inc() && op.Dot.Seq <= maxFirstOps
}

// pushFirstOps must be called before a round can start on l. Ops precede the messages of a round in each frame.
func (r *Replicator) pushFirstOps(l *link) {
	if r.join.matched || l.summaries.PeerEmpty() { // an empty peer copies everything from one source
		return
	}
	for i := range r.ring.ops.Len() {
		entry := r.ring.at(i)
		if pushed := entry.at > l.since && l.role != RoleQuiet; !pushed && r.isFirstOp(entry.op) {
			r.enqueue(l, entry.op, outbox.OpBytes(entry.op))
		}
	}
}
