package keeper

import (
	"cmp"
	"time"

	"github.com/meshkv/meshkv/consensus/machine"
)

// longCheckpointInterval is how often the remaining time of a silent lease is recorded if
// its TTL exceeds machine.MaxTTL. One checkpoint at half the TTL would not do, because few
// leaders last that long.
const longCheckpointInterval = 10 * time.Minute

// A proposal is the kind of command that is in flight for a task. A task has at most
// one in flight, so its commands reach the log in the order in which they were issued.
type proposal uint8

const (
	none proposal = iota
	expire
	checkpoint
	clearing // a checkpoint with Left = 0, which removes the previous one
	endDelay
)

// A task tracks one lease or one lock delay, and when it next needs a proposal.
type task struct {
	due        time.Time // when the next proposal is due; the queue's sort key
	inFlight   proposal
	retryAt    time.Time     // earliest time to retry after a failed proposal
	retryDelay time.Duration // the last backoff delay; 0 after a successful proposal
	deadline   time.Time     // when the lease expires or the lock delay ends

	lease machine.LeaseID
	ttl   time.Duration
	// maybeCheckpointed means that the Raft log may contain a checkpoint (a record of
	// the remaining time) for this lease. checkpointed means that it certainly does.
	maybeCheckpointed, checkpointed bool
	// recordedAt is when the lease was last renewed or checkpointed, or when the leader took
	// over.
	recordedAt time.Time
	// clearRequested is the time of the first keep-alive that needs the checkpoint to
	// be cleared, or zero if there is none.
	clearRequested time.Time

	delay machine.EndDelay // the command that ends the lock delay; zero for a lease
}

// schedule computes d.due from the task's state.
func (d *task) schedule() {
	switch d.due = d.deadline; {
	case d.delay.Name != "":
	case !d.clearRequested.IsZero():
		if d.clearRequested.Before(d.due) {
			d.due = d.clearRequested
		}
	case d.ttl > milliseconds(machine.MaxTTL):
		if next := d.recordedAt.Add(longCheckpointInterval); next.Before(d.due) {
			d.due = next
		}
	case !d.checkpointed:
		d.due = d.deadline.Add(-d.ttl / 2)
	}
	if d.retryAt.After(d.due) {
		d.due = d.retryAt
	}
}

// nextProposal returns the proposal to make for a task that is due at now.
func (d *task) nextProposal(now time.Time) proposal {
	switch {
	case d.delay.Name != "":
		return endDelay
	case !now.Before(d.deadline):
		return expire
	case !d.clearRequested.IsZero():
		return clearing
	}
	return checkpoint
}

// before orders tasks by due time, and breaks ties deterministically.
func (d *task) before(o *task) bool {
	return cmp.Or(d.due.Compare(o.due), cmp.Compare(d.lease, o.lease), cmp.Compare(d.delay.Name, o.delay.Name), cmp.Compare(d.delay.Token, o.delay.Token)) < 0
}
