package gossip

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/internal/rounds"
)

// sourceWait is how long an empty replica waits for newly connected peers to report
// what they hold. The wait lets it choose the best of several peers to copy the data
// from.
const sourceWait = int64(50 * time.Millisecond)

// bootstrapGrace is how long this replica waits before it starts sending its data to an
// empty or stale peer that has not asked for it. The delay lets the peer choose another
// source.
const bootstrapGrace = 3 * time.Second

// A bootstrap source is too slow if it sends less than minBootstrapRate bytes per
// second and, at its current rate, would need more than maxBootstrapETA for the
// remaining cells.
const (
	minBootstrapRate = 64 << 10
	maxBootstrapETA  = 5 * time.Minute
)

// bootstrapping reports whether an anti-entropy round that started while this replica
// was empty is still filling it.
func (r *Replicator) bootstrapping() bool {
	for _, l := range r.sortedLinks {
		if round := l.round; round != nil && round.bootstrap && !round.decided {
			return true
		}
	}
	return false
}

// SetNear records whether peer is in the same zone as this node. An empty replica
// prefers to bootstrap from a peer in its own zone.
func (r *Replicator) SetNear(peer PeerID, near bool) {
	if l := r.links[peer]; l != nil {
		l.near = near
	}
}

// canBootstrapFrom reports whether this replica is empty and the peer of l last
// reported having data.
func (r *Replicator) canBootstrapFrom(l *link) bool {
	return r.replica.Cells().Len() == 0 && l.summaries.PeerHasData()
}

// isSource reports whether this replica should get what it lacks from one peer at a time, and the peer of
// l qualifies. Rounds with several peers would all transfer the same cells.
func (r *Replicator) isSource(l *link) bool {
	return r.canBootstrapFrom(l) || r.join.canCatchUpFrom(l.standing)
}

// catchingUp reports whether a round that makes this replica current has started recently. A slow one
// does not keep the other peers waiting.
func (r *Replicator) catchingUp() bool {
	return slices.ContainsFunc(r.sortedLinks, func(l *link) bool {
		return l.round != nil && l.round.catchUp && !l.round.decided && r.nowNs-l.round.startedAt < int64(bootstrapGrace)
	})
}

// peerChoosesSource reports whether the peer of l will ask one of its peers for a round; see isSource.
func (r *Replicator) peerChoosesSource(l *link) bool {
	if l.summaries.PeerEmpty() {
		return r.replica.Cells().Len() > 0
	}
	isCurrent := !r.join.joining && !r.join.stale
	return isCurrent && l.choosesSource && l.standing == standingStale && !r.canBootstrapFrom(l)
}

// bootstrapSource chooses the link from which to fill this empty or stale replica. It prefers a
// peer in the same zone, then the lowest round-trip time, and breaks ties at random. A
// peer that was busy or did not respond is skipped until its retry time. The result
// wait is true if it is too early to choose, or if a source has already been chosen.
func (r *Replicator) bootstrapSource() (best *link, wait bool) {
	if r.bootstrapping() || r.catchingUp() || r.nowNs < r.sourceDeadline {
		return nil, true
	}
	for _, l := range r.sortedLinks {
		switch {
		case !l.summaries.Heard() && !l.broken && r.nowNs-l.since < sourceWait:
			return nil, true
		case !r.isSource(l) || !r.mayStart(l):
		case best == nil || l.closerThan(best):
			best = l
		}
	}
	return best, false
}

// sourceTooSlow reports whether the bootstrap round on l is so slow that the replica
// should switch to another available peer. After a switch, cells that have already
// arrived are not sent again. The transfer rate is measured once per
// Limits.SessionIdle.
func (r *Replicator) sourceTooSlow(l *link, round *syncRound) bool {
	if !round.bootstrap || round.decided || r.nowNs-round.checkedAt < int64(r.cfg.Limits.SessionIdle) {
		return false
	}
	stats, elapsed := round.core.Stats(), time.Duration(r.nowNs-round.checkedAt).Seconds()
	cells, bytes := float64(stats.ReceivedCells-round.checkedStats.ReceivedCells), float64(stats.ReceivedBytes-round.checkedStats.ReceivedBytes)
	round.checkedStats, round.checkedAt = stats, r.nowNs
	rest := float64(round.core.PeerCells()) - float64(stats.ReceivedCells)
	if bytes >= minBootstrapRate*elapsed || rest*elapsed <= cells*maxBootstrapETA.Seconds() {
		return false
	}
	return slices.ContainsFunc(r.sortedLinks, func(x *link) bool {
		return x != l && x.gotHello && x.summaries.PeerHasData() && !x.broken && !x.choked
	})
}

// recheckAfterBootstrap is called after this replica has copied its initial data, or caught up, from
// the peer of l. The other peers probably hold the same data, which would make
// anti-entropy rounds with them unnecessary. So it postpones those rounds and asks the
// peers for fresh summaries (Merkle roots) to compare.
func (r *Replicator) recheckAfterBootstrap(l *link) {
	for _, x := range r.sortedLinks {
		if need, _ := x.rounds.Need(); x == l || need != rounds.Start {
			continue
		}
		x.rounds.Postpone(r.nowNs + int64(r.cfg.Limits.SummaryEvery))
		x.summaries.Ask()
		r.wake(x)
	}
}

// closerThan reports whether l is a better bootstrap source than other. Similar
// round-trip times count as equal and the random link token breaks the tie, so that
// nodes that join at the same time do not all choose the same source.
func (l *link) closerThan(other *link) bool {
	if l.stalled != other.stalled {
		return other.stalled
	}
	if l.near != other.near {
		return l.near
	}
	return cmp.Or(cmp.Compare(l.distance(), other.distance()), cmp.Compare(l.mine, other.mine)) < 0
}

// distance returns the link's round-trip time on a logarithmic scale. An unknown
// round-trip time is the farthest.
func (l *link) distance() int {
	if l.rtt <= 0 {
		return 64
	}
	return bits.Len64(uint64(l.rtt / (100 * time.Microsecond)))
}

// A Bootstrap describes the progress of filling an empty replica from one peer, the
// bootstrap source.
type Bootstrap struct {
	Running     bool
	Peer        PeerID // the bootstrap source; empty until one is chosen
	Total, Done int    // number of cells that the source has, and number received so far
}

// Bootstrap returns the progress of filling this replica. Running is true as soon as
// the replica is empty and a peer is known to have data.
func (r *Replicator) Bootstrap() Bootstrap {
	empty := r.replica.Cells().Len() == 0
	b := Bootstrap{}
	for _, l := range r.sortedLinks {
		if round := l.round; round != nil && round.bootstrap && !round.decided {
			return Bootstrap{Running: true, Peer: l.peer, Total: int(round.core.PeerCells()), Done: int(round.core.Stats().ReceivedCells)}
		}
		if empty && l.summaries.PeerHasData() {
			b.Running, b.Total = true, max(b.Total, l.summaries.PeerCells())
		}
	}
	return b
}
