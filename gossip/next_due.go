package gossip

import (
	"math"
	"time"

	"github.com/meshkv/meshkv/gossip/internal/rounds"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// NextDue returns the earliest time at which Tick may have work, assuming that no other
// method is called first. The caller can skip all ticks until then. The result may be
// too early, or in the past. ok is false if no work is scheduled.
//
// NextDue must account for everything that Tick does. A test in package sim checks
// this.
func (r *Replicator) NextDue() (at time.Time, ok bool) {
	due := r.scrub.at
	if r.ring.ops.Len() > 0 {
		due = min(due, r.ring.at(0).at+int64(r.ring.maxAge)+1)
	}
	if len(r.wants) > 0 {
		due = min(due, r.wants[0].due)
	}
	if len(r.lags.origins) > 0 {
		due = min(due, r.lags.rotateAt)
	}
	switch {
	case r.beaconAt != 0:
		due = min(due, r.beaconAt, r.issuedAt+beaconFor)
	case !r.cfg.NoBeacons && r.issuedAt != 0 && r.nowNs-r.issuedAt < beaconFor:
		due = min(due, r.issuedAt) // due now, so that Tick schedules the first beacon
	}
	due = r.acks.nextDue(due)
	if len(r.sortedLinks) > 0 {
		root := r.root()
		for _, l := range r.sortedLinks {
			due = min(due, r.linkDue(l, root))
			switch {
			case !l.awake && r.ready(l):
				due = r.nowNs
			case r.cfg.Budget != nil && l.queuedBytes > budgetFloor: // this queue may have to be dropped at any time, if other keyspaces use up the shared memory budget
				due = r.nowNs
			}
		}
	}
	if due == math.MaxInt64 {
		return time.Time{}, false
	}
	return time.Unix(0, due-r.nowNs+r.wallNs), true
}

// linkDue returns the next time at which Tick has work for l, given the replica's root.
func (r *Replicator) linkDue(l *link, root reconcile.Root) int64 {
	due := min(r.positionRequestDue(l), r.announceDue(l))
	if l.round != nil { // any tick may resume, conclude or time out the round
		due = min(due, r.nowNs)
	} else if need, at := l.rounds.Need(); need != rounds.None && l.gotHello && !l.broken {
		due = min(due, max(at, r.nowNs))
	}
	if !l.summaries.Pending() {
		due = min(due, max(r.nextSummary(l), l.summaries.WantedAt(root, r.modeOf(l))))
	}
	return due
}
