package gossip

import (
	"time"

	"github.com/meshkv/meshkv/gossip/internal/rounds"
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
	var afterOp int64
	if l.role == RoleTree {
		afterOp = r.announceEvery(l)
	}
	return r.onSharedTick(l, l.summaries.Earliest(r.summaryEvery(l), afterOp))
}

// tickSummaries schedules the periodic summaries: every summaryEvery while the replica
// differs from the peer, or changes in a full mesh, and about every Limits.SummaryIdle otherwise.
func (r *Replicator) tickSummaries() {
	if len(r.sortedLinks) == 0 {
		return
	}
	now := r.nowNs
	var current reconcile.Root
	taken := false
	for _, l := range r.sortedLinks {
		if l.summaries.Pending() || now < r.nextSummary(l) {
			continue
		}
		if !taken {
			current, taken = r.root(), true
		}
		if now >= l.summaries.WantedAt(current, r.modeOf(l)) {
			l.summaries.Send()
		}
	}
}

// noteRepair follows a change that is no op, and that the neighbors may therefore lack too.
func (r *Replicator) noteRepair() {
	for _, l := range r.sortedLinks {
		l.summaries.NoteRepair()
	}
}

// sendSummary appends this replica's summary to the current frame for l.
func (r *Replicator) sendSummary(l *link) {
	s := summaryMessage{
		root: r.root(), cut: r.lastCut(), wallMs: uint64(r.wallNs / int64(time.Millisecond)),
		joining: r.join.joining, stale: r.join.stale, unverified: r.join.unverified, mode: r.modeOf(l),
	}
	s.ask = l.summaries.Sent(r.nowNs, s.root, s.mode, r.nextIdleSummary(l))
	appendSummary(r.enc, s)
	r.stats.SummariesSent++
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
func (r *Replicator) markConverged(l *link) {
	l.summaries.Settle()
	l.rounds.Converged(r.nowNs)
	r.everSynced, l.deletesHeld = true, false
	if r.lacksOnlyInFlight(l) {
		r.noteMerged(l, l.standing)
	}
	l.divergence = divergenceState{settledAt: l.divergence.settledAt, busyAt: l.divergence.busyAt}
}

// handleSummary compares the peer's summary with the local root. It requests an
// anti-entropy round if the first summary on a link differs, or if several in a row do.
func (r *Replicator) handleSummary(l *link, s summaryMessage) {
	r.stats.SummariesReceived++
	wasCurrent := l.standing >= standingCurrent
	l.standing = standingOf(s)
	l.skew.Update(r.nowNs, s.wallMs, r.wallNs, l.rtt)
	l.rounds.Checked(r.nowNs)
	unheard := r.nowNs - l.summaries.HeardAt()
	receipt := l.summaries.Receive(r.nowNs, s.root, r.root(), s.mode, int64(r.cfg.Limits.SummaryIdle))
	first := receipt.First
	r.chooseWitnesses()
	if receipt.InSync {
		r.join.matched = true
		r.markConverged(l)
		if s.ask && l.round == nil { // the peer asked for a round that is no longer needed; reply so that the peer sees the match
			l.summaries.Send()
		}
		l.rounds.Equal()
		l.have.Clear()
		if receipt.Redundant && !l.skew.IsLarge() { // otherwise the peer needs our summaries to measure it
			l.summaries.PostponeIdle(r.nextIdleSummary(l))
		}
		return
	}
	if s.ask && !l.initiator { // the peer wants a fresh summary before it starts a round
		l.summaries.Send()
	}
	if first {
		r.pushFirstOps(l)
	}
	threshold := unequalQuiet
	if !first || r.hasOtherPaths(l) {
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
	r.summaryDiffers(l, s.root, unheard)
	l.summaries.Mismatch()
	if l.round != nil {
		return
	}
	switch {
	case s.ask && l.initiator:
		l.rounds.Cancel(rounds.Start) // the peer has chosen us as its source, so stop waiting and start now
		r.requestRound(l, rounds.Peer, 0)
	case first && r.peerChoosesSource(l):
		r.requestRound(l, rounds.Start, bootstrapGrace)
	case first && (l.initiator || r.isSource(l)):
		r.requestRound(l, rounds.Start, 0)
	case first: // the peer sees the same mismatch and will start the round
		r.requestRound(l, rounds.Start, r.cfg.Limits.SummaryEvery)
	case !wasCurrent && r.join.canCatchUpFrom(l.standing): // the peer has just caught up, and this replica is waiting for such a peer
		r.requestRound(l, rounds.Start, 0)
	case l.summaries.Unequal() >= threshold && l.rounds.Cooled(r.nowNs):
		r.requestRound(l, rounds.Summary, 0)
	}
}

// hasOtherPaths reports whether both ends of l are probably getting the recent writes from
// other neighbors, so that these writes are no reason for a round.
func (r *Replicator) hasOtherPaths(l *link) bool {
	isCurrent := !r.join.joining && !r.join.stale && !r.join.unverified
	return isCurrent && r.isWitnessed(l) && l.standing == standingVerified
}
