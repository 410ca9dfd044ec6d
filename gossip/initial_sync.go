package gossip

import (
	"slices"

	"github.com/meshkv/meshkv/gossip/internal/dotset"
)

// A new replica is "joining" until it has received the data of the existing replicas.
//
// Matching Merkle roots alone do not prove that the data has arrived: two replicas that
// join at the same time match while both are empty. So a replica sends a joining flag
// along with its roots, and only a match with a peer that is not joining counts as
// proof. Older versions never set the flag.
//
// A complete replica has the same problem after a restart or a long partition: two replicas
// that missed the same writes match each other. Such a replica is "stale", and sends a second
// flag. A stale peer can complete an initial sync, but it cannot make a replica current.
//
// Replicas that reach only each other eventually stop waiting, and clear that flag. If a part of
// the cluster is still unaccounted for, they send a third flag, "unverified".
//
// The replicator only carries the flags and reports what it has seen. Package
// internal/model/knowledge draws the conclusions.

// A standing ranks a replica by the flags in its summary.
type standing uint8

const (
	standingUnknown standing = iota // no summary has arrived
	standingJoining
	standingStale
	standingCurrent // but unverified
	standingVerified
)

func standingOf(s summaryMessage) standing {
	switch {
	case s.joining:
		return standingJoining
	case s.stale:
		return standingStale
	case s.unverified:
		return standingCurrent
	}
	return standingVerified
}

// joinState holds the flags of a replica, and what it has received from its peers.
type joinState struct {
	joining, stale, unverified bool // sent to peers in summaries

	matched bool // see JoinProgress
	// received is the highest standing of a peer from which the replica has received everything.
	// It falls back to standingStale when the replica becomes stale.
	received standing
}

// canCatchUpFrom reports whether the replica is stale, and a round with such a peer would make it current.
func (j *joinState) canCatchUpFrom(peer standing) bool {
	return j.stale && j.received < standingCurrent && peer >= standingCurrent
}

// JoinProgress reports what a replica has seen of its peers.
type JoinProgress struct {
	// Matched reports whether the replica has ever been in sync with any peer, either because
	// their Merkle roots matched or because an anti-entropy round completed.
	Matched bool
	// CaughtUp reports whether the replica has ever received everything from a peer that
	// was not joining itself.
	CaughtUp bool
	// Stalled reports whether the linked peers have nothing more to send, because every
	// one of them is joining too and holds the same data as this replica. It is also
	// true if there are no links.
	Stalled bool
	// HasSource reports whether a linked peer is not joining, and so has all the older data.
	HasSource bool
	// Current reports whether the replica has received everything from a peer that was
	// neither joining nor stale, since the replica itself was last marked as stale.
	Current bool
	// Exhausted reports whether no linked peer can make the replica current, because every
	// one of them is joining or stale, and its data has arrived. It is also true if there
	// are no links.
	Exhausted bool
	// Verified and Pooled are like Current and Exhausted, but treat an unverified peer as stale.
	Verified, Pooled bool
	// Joining is the value that was last passed to [Replicator.SetJoining].
	Joining bool
	// Peers are the linked peers.
	Peers []PeerID
}

// SetJoining sets whether this replica may lack data that existed before it was created.
// Peers are notified at once.
func (r *Replicator) SetJoining(joining bool) {
	if r.join.joining == joining {
		return
	}
	r.join.joining = joining
	r.sendSummaries()
}

// SetStale sets whether this replica may have missed writes, for example because its node
// was down. Peers are notified at once.
func (r *Replicator) SetStale(stale bool) {
	r.setFlag(&r.join.stale, stale)
}

// SetUnverified sets whether this replica and its peers may not have reached the rest of the
// cluster. Peers are notified at once.
func (r *Replicator) SetUnverified(unverified bool) {
	r.setFlag(&r.join.unverified, unverified)
}

// setFlag sets a flag that invalidates what the replica has received from current peers so far.
func (r *Replicator) setFlag(flag *bool, on bool) {
	if on {
		r.join.received = min(r.join.received, standingStale)
	}
	if *flag != on {
		*flag = on
		r.sendSummaries()
	}
}

// sendSummaries schedules a summary on every link.
func (r *Replicator) sendSummaries() {
	for _, l := range r.sortedLinks {
		l.summaries.Send()
		r.wake(l)
	}
}

// JoinProgress returns the state of the initial sync.
func (r *Replicator) JoinProgress() JoinProgress {
	received := r.join.received
	p := JoinProgress{
		Matched: r.join.matched, CaughtUp: received >= standingStale, Current: received >= standingCurrent, Verified: received == standingVerified,
		Stalled: true, Exhausted: true, Pooled: true, Joining: r.join.joining,
	}
	for _, l := range r.sortedLinks {
		p.Peers = append(p.Peers, l.peer)
		p.HasSource = p.HasSource || l.standing > standingJoining
		equal := l.summaries.Unequal() == 0 && l.round == nil
		p.Stalled = p.Stalled && l.standing == standingJoining && equal
		p.Exhausted = p.Exhausted && l.merged && l.standing < standingCurrent
		p.Pooled = p.Pooled && l.merged && l.standing < standingVerified
	}
	return p
}

// noteMerged records that this replica has received everything that the peer of l had at a time
// when it had the given standing.
func (r *Replicator) noteMerged(l *link, peer standing) {
	l.merged = true
	r.join.received = max(r.join.received, peer)
}

// lacksOnlyInFlight reports whether matching Merkle roots on l prove that this replica
// has every write except those still in flight.
//
// On a new link, a match is no proof, because the comparison leaves out the last few
// seconds of writes. Some of those writes may predate the link. They were never sent on
// it, and only an anti-entropy round will deliver them.
func (r *Replicator) lacksOnlyInFlight(l *link) bool {
	return l.summaries.InSync() || l.rounds.ConcludedAt() != 0 || r.nowNs-l.since >= bucketTTL
}

// UnappliedDeletes returns the number of cells that a linked peer has deleted but this
// replica still holds. Such cells remain while the circuit breaker for mass deletions
// waits for confirmation.
func (r *Replicator) UnappliedDeletes() (cells int) {
	for _, v := range r.breaker.blocked {
		if slices.ContainsFunc(r.sortedLinks, func(l *link) bool { return l.peer == v.peer && l.deletesHeld }) {
			cells = max(cells, dotset.Size(v.dots))
		}
	}
	return cells
}
