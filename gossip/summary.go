package gossip

import (
	"math"
	"time"

	"github.com/meshkv/meshkv/gossip/reconcile"
	"github.com/meshkv/meshkv/internal/base/pulse"
)

// quietSummaryFactor multiplies the interval between summaries (Merkle roots) on a link
// to a peer that is not a topology neighbor. The longer interval reduces the load on
// seed nodes. Nodes that start together all keep a link to their seed, so a seed can
// have hundreds of such links.
const quietSummaryFactor = 5

// summaryEvery returns the interval between summaries on l while the replica is
// changing.
func (r *Replicator) summaryEvery(l *link) int64 {
	if l.role == RoleQuiet {
		return quietSummaryFactor * int64(r.cfg.Limits.SummaryEvery)
	}
	return int64(r.cfg.Limits.SummaryEvery)
}

// nextSummary returns the earliest time for the next periodic summary on l. After a write,
// the summary shares a frame with the write's announcement.
func (r *Replicator) nextSummary(l *link) int64 {
	due := l.sentAt + r.summaryEvery(l)
	if l.role == RoleTree {
		due = max(due, l.firstOpAt+r.announceEvery(l))
	}
	return r.onSharedTick(l, due)
}

// tickSummaries schedules the periodic summaries: every summaryEvery while the replica
// changes or differs from the peer, and about every Limits.SummaryIdle otherwise.
func (r *Replicator) tickSummaries() {
	if len(r.sortedLinks) == 0 {
		return
	}
	now := r.nowNs
	var current reconcile.Root
	taken := false
	for _, l := range r.sortedLinks {
		if l.summaryDue || now < r.nextSummary(l) {
			continue
		}
		if !taken {
			current, taken = r.root(), true
		}
		if now >= l.idleAt || current != l.sentRoot || l.differs() {
			l.summaryDue = true
		}
	}
}

// sendSummary appends this replica's summary to the current frame for l.
func (r *Replicator) sendSummary(l *link) {
	s := r.root()
	appendSummary(r.enc, summary{root: s, cut: r.lastCut(), ask: l.ask, wallMs: uint64(r.wallNs / int64(time.Millisecond)), joining: r.join.joining, stale: r.join.stale, unverified: r.join.unverified})
	r.stats.SummariesSent++
	l.summaryDue, l.ask = false, false
	l.sentRoot, l.sentAt, l.firstOpAt = s, r.nowNs, 0
	l.idleAt = r.nextIdleSummary(l)
}

// nextIdleSummary returns when to send the next summary (Merkle roots) on l if the
// replica does not change.
//
// The time is jittered, and then aligned with the node's other periodic work
// (pulse.Beat), so that one wakeup serves many links and keyspaces. The two sides of a
// link use alternating beats. A side that receives a matching summary postpones its
// own, so only one side has to send.
func (r *Replicator) nextIdleSummary(l *link) int64 {
	const every = 2 * int64(pulse.Beat)
	idle := int64(r.cfg.Limits.SummaryIdle)
	wall := r.wallNs + idle - r.cfg.Rand.Int64N(idle/4+1)
	wall -= wall % (2 * every)
	if !l.initiator {
		wall -= every
	}
	return r.nowNs - r.wallNs + wall
}

// These constants are the number of mismatched summaries in a row that trigger an
// anti-entropy round: unequalQuiet in an idle keyspace, and unequalBusy in one with
// recent writes.
//
// During writes, a mismatch can be spurious. Each side subtracts its most recent ops
// before comparing, and equal replicas can get different results, for example if a
// recent op was coalesced with an older one, or if two ops removed the same cell.
const (
	unequalQuiet = 2
	unequalBusy  = 3
	unequalCells = 10 // applies if the clocks match and only the cells differ, which is almost always spurious
)

// markConverged records that this replica and the peer of l hold the same data, apart
// from ops in flight.
//
// It also resets l.cooldown, the growing delay between anti-entropy rounds, but only if
// no round has run for twice that delay. Resetting it on every match would let a
// recurring mismatch trigger rounds at the highest rate.
func (r *Replicator) markConverged(l *link) {
	l.unequal = 0
	if r.nowNs >= l.cooldownEnd+l.cooldown {
		l.cooldown = 0
	}
	if l.need == needSummary {
		l.need = needNone
	}
	r.everSynced, l.deletesHeld = true, false
	if r.lacksOnlyInFlight(l) {
		r.noteMerged(l, l.standing)
	}
	l.divergence = divergenceState{settledAt: l.divergence.settledAt, busyAt: l.divergence.busyAt}
}

// handleSummary compares the peer's summary with the local root. It requests an
// anti-entropy round if the first summary on a link differs, or if several in a row do.
func (r *Replicator) handleSummary(l *link, s summary) {
	r.stats.SummariesReceived++
	first := !l.gotSummary
	// A peer repeats an unchanged summary early only if it believes that the replicas differ.
	repeated := !first && s.root == l.rootAtSummary && r.nowNs-l.summaryAt < int64(r.cfg.Limits.SummaryIdle)/2
	wasCurrent := l.standing >= standingCurrent
	l.gotSummary, l.summaryAt, l.standing = true, r.nowNs, standingOf(s)
	l.rootAtSummary = r.root()
	if l.checking {
		l.checking, l.needAt = false, min(l.needAt, r.nowNs)
	}
	l.peerCells = int(min(s.root.Data.Count, math.MaxInt32))
	l.peerEmpty = l.peerCells == 0
	previous := l.clockOffset
	l.updateClockOffset(s.wallMs, r.wallNs)
	if first || (l.clockOffset-previous).Abs() > minQueueing/2 {
		l.clockOffsetAt = r.nowNs
	}
	if l.inSync = l.rootAtSummary == s.root; l.inSync {
		r.join.matched = true
		r.markConverged(l)
		if s.ask && l.round == nil { // the peer asked for a round that is no longer needed; reply so that the peer sees the match
			l.summaryDue = true
		}
		l.need, l.behind = needNone, false
		// The peer has our current root, so our idle summary can wait, unless the peer
		// needs that summary to learn that it has caught up.
		if r.root() == l.sentRoot && !repeated {
			l.idleAt = r.nextIdleSummary(l)
		}
		return
	}
	if s.ask && !l.initiator { // the peer wants a fresh summary before it starts a round
		l.summaryDue = true
	}
	awaitsCurrentPeer := r.join.stale && r.join.received < standingCurrent
	threshold := unequalQuiet
	if !first {
		clock, data := r.compareCuts(s)
		switch {
		case clock && data:
			r.markConverged(l)
		case clock:
			threshold = unequalCells
		case s.cut != nil || len(r.buckets.all) > 0:
			threshold = unequalBusy
		}
		if clock && data && !(s.ask && l.initiator) {
			return
		}
	}
	r.stats.SummariesUnequal++
	r.summaryDiffers(l, s.root)
	if l.unequal++; l.round != nil {
		return
	}
	switch {
	case s.ask && l.initiator:
		if l.need == needStart {
			l.need = needNone // the empty peer has chosen us as its source, so stop waiting and start now
		}
		r.requestRound(l, needPeer, 0)
	case first && l.peerEmpty && r.replica.Cells().Len() > 0: // wait, because the empty peer may choose to copy its data from another node
		r.requestRound(l, needStart, bootstrapGrace)
	case first && (l.initiator || r.canBootstrapFrom(l)):
		r.requestRound(l, needStart, 0)
	case first: // the peer sees the same mismatch and will start the round
		r.requestRound(l, needStart, r.cfg.Limits.SummaryEvery)
	case awaitsCurrentPeer && !wasCurrent && l.standing >= standingCurrent: // the peer has just caught up, and this replica is waiting for such a peer
		r.requestRound(l, needStart, 0)
	case l.unequal >= threshold && r.nowNs >= l.cooldownEnd:
		r.requestRound(l, needSummary, 0)
	}
}
