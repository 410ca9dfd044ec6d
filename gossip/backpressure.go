package gossip

import (
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
)

// budgetFloor is the size in bytes up to which a send queue is kept even if the node
// exceeds its memory budget for queues. Without it, a busy keyspace that uses up the
// budget would cause a quiet keyspace to drop its small queues.
const budgetFloor = 1 << 20

// SetChoked turns backpressure on or off. Use it when the local disk cannot keep up.
// While backpressure is on, peers stop sending ops and anti-entropy messages, although
// messages in flight still arrive. The peers queue and coalesce their ops. If a queue
// overflows, anti-entropy later transfers the writes that were dropped.
func (r *Replicator) SetChoked(now time.Time, on bool) {
	if r.choked == on {
		return
	}
	r.beginCall(now)
	r.choked = on
	// Peers do not send ops during backpressure, so give the announced ops more time to
	// arrive.
	r.wants.reschedule(func(w *want) int64 { return max(w.due, r.nowNs+r.graftDelay(w.link)*largeDelayFactor) })
	for _, l := range r.sortedLinks {
		l.control.Raise(outbox.Choke)
		r.wake(l)
	}
}

// Choked reports whether backpressure is on. See SetChoked.
func (r *Replicator) Choked() bool { return r.choked }

// handleBehind handles a BEHIND message, which means that the peer has dropped ops
// queued for this replica or has stopped pushing ops. Missing ops that other peers have
// announced are requested at once, and an anti-entropy round fetches the rest. The
// round is skipped if the two replicas last had the same Merkle roots and this replica
// has not changed since, or if it has other paths. A peer that has dropped ops asks for one anyway.
func (r *Replicator) handleBehind(l *link) {
	r.stats.BehindReceived++
	l.epoch++ // stop relying on this peer to push any writer's ops
	r.wants.expedite(r.nowNs)
	equal := l.summaries.InSync() && l.summaries.ComparedWith(r.root())
	if l.initiator && !equal && !r.hasOtherPaths(l) {
		r.requestRound(l, rounds.Behind, 0)
	}
}

// enqueue adds op to the send queue of l. The argument bytes is the approximate encoded
// size of op. If the queue then exceeds a limit, all ops queued on l are dropped.
func (r *Replicator) enqueue(l *link, op *crdt.Op, bytes int) {
	lim := &r.cfg.Limits
	l.ops.Push(op, bytes > lim.LargeBytes)
	r.updateQueuedBytes(l)
	if l.ops.Exceeds(lim.QueueRefs, lim.QueueBytes) {
		r.overflow(l, &r.stats.DropQueue)
	}
	r.wake(l)
}

// overflow discards the ops queued on l and adds their number to *dropped. Once the
// link accepts frames again, NextFrame sends BEHIND to the peer and requests an
// anti-entropy round.
func (r *Replicator) overflow(l *link, dropped *int64) {
	*dropped += int64(l.ops.Len())
	r.stats.Overflows++
	l.ops.Drop()
	r.updateQueuedBytes(l)
	l.rounds.FallBehind(r.nowNs)
	l.control.Raise(outbox.Behind)
}

// updateQueuedBytes recomputes the size of l's send queues, and records the change for
// the node-wide Budget.
func (r *Replicator) updateQueuedBytes(l *link) {
	n := l.ops.Bytes()
	r.unchargedBytes += n - l.queuedBytes
	l.queuedBytes = n
}

// chargeBudget reports the change in queued bytes to the node-wide memory budget. If
// the budget is exceeded, it drops the largest send queue, unless that queue is no
// larger than budgetFloor.
func (r *Replicator) chargeBudget() {
	if r.cfg.Budget == nil || !r.cfg.Budget.Add(r.takeUncharged()) {
		return
	}
	var fullest *link
	for _, l := range r.sortedLinks {
		if l.queuedBytes > budgetFloor && (fullest == nil || l.queuedBytes > fullest.queuedBytes) {
			fullest = l
		}
	}
	if fullest == nil {
		return
	}
	r.overflow(fullest, &r.stats.DropBudget)
	r.wake(fullest)
	r.cfg.Budget.Add(r.takeUncharged())
}

func (r *Replicator) takeUncharged() (n int) {
	n, r.unchargedBytes = r.unchargedBytes, 0
	return n
}
