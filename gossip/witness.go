package gossip

import (
	"github.com/meshkv/meshkv/gossip/internal/summary"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// In a sparse topology, a write reaches a node on one link. Announcing it on the other links, and following it
// with summaries, would cost ten times as many frames, and matters only if the tree is broken. So each node
// chooses two *witnesses* among its neighbors, which announce writes promptly. At least one of them is not the
// node's parent in the write's tree. The node tells its other neighbors that their announcements may wait for a
// frame that is sent anyway, and tells all that their summaries may wait for the idle interval.
//
// The witnesses are the node's neighbors in one ring, which no single failure disconnects. So at least one of the
// nodes behind a break has a witness that has the write. A node that had to request an op announces promptly on all
// its links, so the repair spreads. If the zones themselves form a sparse topology, a gateway's witnesses
// can be in other zones, and the reserve links then carry the repair.

// witnesses is the number of witnesses of a node: one on each side of the ring.
const witnesses = 2

// chooseWitnesses makes the nearest suitable neighbor on each side of the ring a witness. Call it after any change
// to the result of mayWitness.
func (r *Replicator) chooseWitnesses() {
	var next, previous *link
	for _, l := range r.sortedLinks {
		if !l.mayWitness() {
			continue
		}
		if next == nil || l.ringOffset < next.ringOffset {
			next = l
		}
		if previous == nil || l.ringOffset > previous.ringOffset {
			previous = l
		}
	}
	r.witnesses = 0
	for _, l := range r.sortedLinks {
		was := l.witness
		if l.witness = l == next || l == previous; !l.witness {
			continue
		}
		r.witnesses++
		if !was && l.summaries.SentMode()&summary.LazyAnnouncements != 0 {
			l.summaries.Send()
			r.wake(l)
		}
	}
}

// ringOffset returns how far to is ahead of from on the ring of witnesses.
func ringOffset(from, to PeerID) uint64 {
	return overlay.Position(nodeName(to)) - overlay.Position(nodeName(from)) // wraps around
}

func (l *link) mayWitness() bool {
	return l.role == RoleTree && !l.bridge && l.summaries.Heard() && l.standing > standingJoining && l.summaries.PeerMode()&summary.NoNeighbor == 0
}

// isWitnessed reports whether the witnesses would announce the writes that l could carry. They are no
// substitute for a link to another zone, or within a full mesh.
func (r *Replicator) isWitnessed(l *link) bool {
	return r.witnesses == witnesses && !l.bridge && (l.role == RoleTree || l.role == RoleQuiet)
}

// modeOf returns what the next summary on l tells the peer about the link.
func (r *Replicator) modeOf(l *link) (mode summary.Mode) {
	if l.role == RoleQuiet {
		mode |= summary.NoNeighbor
	}
	catchesUp := r.join.joining || r.join.stale
	if catchesUp || !r.isWitnessed(l) {
		return mode
	}
	if !l.witness {
		mode |= summary.LazyAnnouncements
	}
	if !l.summaries.Differs() {
		mode |= summary.LazySummaries
	}
	return mode
}
