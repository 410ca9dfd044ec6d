package gossip

import "github.com/meshkv/meshkv/gossip/internal/summary"

// In a sparse topology, a write reaches a node on one link. Announcing it on the other links, and following it
// with summaries, would cost ten times as many frames, and matters only if the tree is broken. So each node
// chooses two *witnesses* among its neighbors, which announce writes promptly. At least one of them is not the
// node's parent in the write's tree. The node tells its other neighbors that their announcements may wait for a
// frame that is sent anyway, and tells all that their summaries may wait for the idle interval.
//
// The nodes behind a break may be each other's witnesses. A node that had to request an op therefore announces
// promptly on all its links, so the repair spreads.

// witnesses is the number of witnesses of a node.
const witnesses = 2

// chooseWitnesses replaces the witnesses that have become unsuitable. Call it after any change to the result of
// mayWitness.
func (r *Replicator) chooseWitnesses() {
	r.witnesses = 0
	for _, l := range r.sortedLinks {
		l.witness = l.witness && l.mayWitness()
		if l.witness {
			r.witnesses++
		}
	}
	for ; r.witnesses < witnesses; r.witnesses++ {
		var chosen *link
		for _, l := range r.sortedLinks {
			if !l.witness && l.mayWitness() && (chosen == nil || l.mine < chosen.mine) {
				chosen = l
			}
		}
		if chosen == nil {
			return
		}
		chosen.witness = true
		if chosen.summaries.SentMode()&summary.LazyAnnouncements != 0 {
			chosen.summaries.Send()
			r.wake(chosen)
		}
	}
}

func (l *link) mayWitness() bool {
	return l.role == RoleTree && l.summaries.Heard() && l.standing > standingJoining && l.summaries.PeerMode()&summary.NoNeighbor == 0
}

// isWitnessed reports whether the witnesses would announce the writes that l could carry. They are no
// substitute for a link to another zone, or within a full mesh.
func (r *Replicator) isWitnessed(l *link) bool {
	return r.witnesses == witnesses && (l.role == RoleTree || l.role == RoleQuiet)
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
