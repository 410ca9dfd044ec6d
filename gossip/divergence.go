package gossip

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

const (
	// stuckAfter is how long two replicas may differ, with neither of them changing,
	// before a divergence alarm is raised. After that long, no op can still be in
	// flight.
	stuckAfter = int64(20 * time.Second)
	// unsettledAfter is how long two replicas' Merkle roots may keep differing without
	// a completed anti-entropy round before a divergence alarm is raised.
	unsettledAfter = int64(45 * time.Second)
	// maxUnnoticed is how late the first mismatch may be seen without shortening unsettledAfter.
	maxUnnoticed = int64(10 * time.Second)
	// maxDifferences limits the sample of differing cells that is kept for an
	// anti-entropy round.
	maxDifferences = 16
)

// A Reason explains why a difference between two replicas is not expected to resolve on
// its own.
type Reason uint8

// Reasons for a divergence alarm.
const (
	ReasonNone      Reason = iota
	ReasonStill            // the replicas differ and neither is changing
	ReasonAgain            // consecutive anti-entropy rounds found the same difference
	ReasonUnsettled        // the replicas differ and no anti-entropy round completes
)

// String returns a description of r for operators.
func (r Reason) String() string {
	return [...]string{
		ReasonStill:     "the replicas differ and neither is changing",
		ReasonAgain:     "anti-entropy keeps finding the same differences",
		ReasonUnsettled: "the replicas differ and no anti-entropy round completes",
	}[r]
}

// A Difference is a cell that an anti-entropy round found on only one of the two
// replicas.
type Difference struct {
	Dot  crdt.Dot
	Key  string // empty if this replica no longer holds the cell
	Dead bool   // true if this replica had the cell and the peer had deleted it; false if the peer sent it
}

// A Divergence is an alarm that this replica and one peer are not converging. It is
// raised within 60 s after their Merkle roots start to differ, unless the difference is
// explained by ops in flight, a running anti-entropy round or an empty replica.
//
// The alarm is cleared when the roots match again. Under continuous writes they may
// never match, so the alarm is also cleared when a round finds none of the differences
// that the previous round found.
type Divergence struct {
	Peer    PeerID
	Reason  Reason
	Since   time.Time // when the Merkle roots first differed
	Differs []Difference
}

// divergenceState tracks the mismatched summaries of one link, to decide when to raise
// a divergence alarm.
type divergenceState struct {
	since        int64 // time of the first mismatch since the last match; 0 if the last summary matched
	unnoticed    int64 // for how long before since the replicas may have differed, beyond maxUnnoticed
	ours, theirs reconcile.Root
	changedAt    int64 // when this replica's root (ours) or the peer's root (theirs) last changed
	settledAt    int64 // when an anti-entropy round last concluded
	busyAt       int64 // when either side last refused a round as busy
	found        []Difference
	alarm        Reason
}

// summaryDiffers records that the peer's Merkle roots differ from ours, and raises the
// divergence alarm if they have differed for too long. No alarm is raised in two cases:
//   - The peer has stopped sending its roots. That is a problem of the link, not of the
//     replicas.
//   - One side is still waiting for its initial copy of the data, which can take any
//     amount of time. This is assumed if the peer is empty, or if this replica has
//     never matched another replica.
//
// unheard is the time since the peer's previous summary.
func (r *Replicator) summaryDiffers(l *link, theirs reconcile.Root, unheard int64) {
	d := &l.divergence
	if d.since == 0 {
		d.since, d.unnoticed = r.nowNs, max(0, min(unheard, r.nowNs-l.since, int64(r.cfg.Limits.SummaryIdle))-maxUnnoticed)
	}
	if ours := r.root(); ours != d.ours || theirs != d.theirs {
		d.ours, d.theirs, d.changedAt = ours, theirs, r.nowNs
		if d.alarm == ReasonStill {
			d.alarm = ReasonNone
		}
	}
	switch {
	case !r.everSynced || l.summaries.PeerEmpty() || r.roundProgressing(l):
	case r.nowNs-d.changedAt >= stuckAfter:
		r.raiseAlarm(l, ReasonStill)
	case r.nowNs-max(d.since-d.unnoticed, d.settledAt) >= unsettledAfter:
		r.raiseAlarm(l, ReasonUnsettled)
	}
}

// roundProgressing reports whether anti-entropy is still at work, which would explain
// why this replica differs from the peer of l. That is the case if:
//   - one side recently refused a round because it was busy;
//   - a round on l is making progress; or
//   - another peer is sending this replica its initial data.
func (r *Replicator) roundProgressing(l *link) bool {
	idle := int64(r.cfg.Limits.SessionIdle)
	if l.divergence.busyAt != 0 && r.nowNs-l.divergence.busyAt < idle {
		return true
	}
	for _, x := range r.sortedLinks {
		if round := x.round; round != nil && (x == l || round.bootstrap) && round.received > 0 && r.nowNs-round.activeAt < idle {
			return true
		}
	}
	return false
}

// sampleDeleted adds local cells that the peer has deleted to the round's sample of
// differences. It picks the lowest dots, which have differed the longest.
func (r *Replicator) sampleDeleted(round *syncRound, dots []crdt.Dot) {
	slices.SortFunc(dots, crdt.Dot.Compare)
	for _, dot := range dots[:min(len(dots), maxDifferences/2)] {
		x := Difference{Dot: dot, Dead: true}
		if c := r.replica.Cells().ByDot(dot); c != nil {
			x.Key = c.Key
		}
		round.differs = append(round.differs, x)
	}
}

// checkRepeatedDifferences raises the divergence alarm if a finished anti-entropy round
// found a difference that the previous round should have repaired. It ignores a round
// whose deletions were blocked by the circuit breaker, because such a round repairs
// nothing.
func (r *Replicator) checkRepeatedDifferences(l *link, round *syncRound) {
	d := &l.divergence
	if round.blocked {
		return
	}
	again := slices.ContainsFunc(round.differs, func(x Difference) bool {
		return slices.ContainsFunc(d.found, func(y Difference) bool { return x.Dot == y.Dot && x.Dead == y.Dead })
	})
	d.found, d.settledAt = round.differs, r.nowNs
	switch {
	case again:
		r.raiseAlarm(l, ReasonAgain)
	case d.alarm != ReasonStill:
		d.alarm = ReasonNone
	}
	r.everSynced = true
}

func (r *Replicator) raiseAlarm(l *link, why Reason) {
	if l.divergence.alarm == ReasonNone {
		r.stats.DivergenceAlarms++
	}
	l.divergence.alarm = why
	if l.divergence.since == 0 {
		l.divergence.since = r.nowNs
	}
}

// Divergences returns the active divergence alarms, sorted by peer.
func (r *Replicator) Divergences() (all []Divergence) {
	for _, l := range r.sortedLinks {
		if d := &l.divergence; d.alarm != ReasonNone {
			all = append(all, Divergence{
				Peer: l.peer, Reason: d.alarm, Since: time.Unix(0, d.since), Differs: slices.Clone(d.found),
			})
		}
	}
	return all
}
