package gossip

import (
	"math"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
	"github.com/meshkv/meshkv/gossip/internal/summary"
)

const (
	// largeDelayFactor multiplies the time to wait for an announced op if the op is
	// large.
	largeDelayFactor = 10
	// reserveDelayFactor multiplies the time to wait for an op that was announced on a
	// backup link between zones. Those announcements are not batched, so they often
	// arrive before the op. Also, on a busy machine the primary path is more likely to
	// be slow than broken.
	reserveDelayFactor = 3
	// busyDelayFactor multiplies the time to wait for an announced op while other ops
	// from the same writer keep arriving on their usual link. The announced op is
	// probably queued behind those ops, and requesting it from another peer would only
	// add load.
	busyDelayFactor = 10
	// steadyDelayFactor lengthens two timeouts while a writer's ops arrive on their
	// usual link (the parent) at steadyOps or more per second:
	//   - how long to wait for an announced op before requesting it;
	//   - how long the link may be silent before it stops being the parent.
	//
	// At that rate all links lag about equally, so requesting ops from another peer
	// would only duplicate the stream. Waiting is safe because a parent that drops an
	// op always reports it with a BEHIND message.
	steadyDelayFactor = 10
	steadyOps         = 50
	// originAlive and originTimeout apply when ops arrive on a direct link from their
	// writer. If that link delivered an op within the last originAlive, this node waits
	// up to originTimeout for an announced op before requesting it from another peer.
	//
	// The link preserves order, and the writer reports any op that it drops with a
	// BEHIND message. A late op must therefore still be queued, and requesting it would
	// only produce a duplicate. If the link goes down, the op is requested at once.
	originAlive   = int64(2 * time.Second)
	originTimeout = int64(5 * time.Second)
	// directShare limits how many announcements (IHAVE messages) a node in a full mesh
	// sends. A node with more than directShare links announces less often on each link,
	// so that its total rate stays constant.
	directShare = 3
)

// announceOp queues an IHAVE on l for the dots that op covers. A large op is announced
// without batching, because it is pushed to few peers and the others depend on the
// announcement.
func (r *Replicator) announceOp(l *link, op *crdt.Op, large bool) {
	if large && l.have.AddLarge(op, r.cfg.Limits.AnnounceSpans) {
		return
	}
	r.announce(l, crdt.Span{Inc: op.Dot.Inc, Lo: op.Dot.Seq, Hi: op.Dot.Seq})
	for _, sp := range op.Covers {
		r.announce(l, sp)
	}
	if l.have.Spans() >= r.cfg.Limits.IHaveSpans || r.nowNs >= r.announceDue(l) || l.role == RoleReserve && r.mayLeaveZone(op) {
		l.have.Flush()
	}
}

// mayLeaveZone reports whether op may be traveling from this zone to another. Such ops
// are announced immediately on the backup links between zones, in case the primary link
// has failed.
func (r *Replicator) mayLeaveZone(op *crdt.Op) bool {
	o := r.tree.touch(op.Dot.Inc)
	from := o.parentLink()
	return from == nil || from.role != RoleDirect || directToOrigin(from, o)
}

// announceEvery returns how long announcements (IHAVE messages) are batched on l.
//
// In a full mesh the writer pushes each op to every member, so announcements matter
// only for members that the writer cannot reach, and can be infrequent. The interval
// grows with the number of links, so that a node's total rate is the same as with
// directShare links. Otherwise one op would cause 240 announcements among nodes with 16
// neighbors.
func (r *Replicator) announceEvery(l *link) int64 {
	every := int64(r.cfg.Limits.IHaveEvery)
	if l.role == RoleDirect && len(r.sortedLinks) > directShare {
		every = every * int64(len(r.sortedLinks)) / directShare
	}
	return every
}

// announceDue returns when the pending announcements of l get a frame of their own, or
// math.MaxInt64 if they need none.
func (r *Replicator) announceDue(l *link) int64 {
	since, waits := l.have.Waiting()
	lazy := l.summaries.PeerMode()&summary.LazyAnnouncements != 0 && since >= r.repairsUntil
	if !waits || lazy {
		return math.MaxInt64
	}
	return r.onSharedTick(l, since+r.announceEvery(l))
}

func (r *Replicator) announce(l *link, sp crdt.Span) {
	if !l.have.Add(r.nowNs, sp, r.cfg.Limits.AnnounceSpans) {
		r.stats.DropIHave++
		l.rounds.Hasten(r.nowNs)
	}
}

// handleIHave handles an IHAVE message, in which a peer lists ops that it has. Ops that
// are missing here are requested if they do not arrive in time, or at once if no link
// is expected to push them.
//
// If a missing op carries this replica's own writer ID, another process may be using
// that ID. That conflict is not checked here, but when the op itself arrives.
func (r *Replicator) handleIHave(l *link, dots crdt.Dots, large bool) {
	r.stats.IHavesReceived += min(int64(dotset.Size(dots)), 1<<32)
	l.have.Remove(dots)
	if missing := r.notReceived(dots); len(missing) > 0 {
		r.expect(l, missing, large)
	}
}

// expect records that the peer of l has ops that are missing here. It schedules a GRAFT
// to request those ops, in case they do not arrive on another link first.
func (r *Replicator) expect(l *link, missing crdt.Dots, large bool) {
	lim := &r.cfg.Limits
	if len(r.wants) >= lim.WantEntries || len(missing) > lim.AnnounceSpans || r.wants.spans()+len(missing) > lim.WantSpans {
		r.dropWant(l, missing)
		return
	}
	delay := r.graftDelay(l)
	if large { // large ops take longer to transfer
		delay *= largeDelayFactor
	}
	if l.role == RoleReserve {
		delay *= reserveDelayFactor
	}
	urgent, rest := r.splitUrgent(l, missing, large)
	if len(urgent) > 0 {
		r.wants.add(want{link: l, dots: urgent, due: r.nowNs, since: r.nowNs})
	}
	if len(rest) > 0 {
		r.wants.add(want{link: l, dots: rest, due: r.nowNs + delay, since: r.nowNs})
	}
}

// dropWant gives up tracking the missing dots and requests an anti-entropy round on l
// to fetch them instead.
func (r *Replicator) dropWant(l *link, missing crdt.Dots) {
	r.stats.DropWant += int64(len(missing))
	l.rounds.Hasten(r.nowNs)
	r.requestRound(l, rounds.Graft, 0)
}

// graftDelay returns how long to wait for an op announced on l before requesting it.
func (r *Replicator) graftDelay(l *link) int64 {
	return max(int64(r.cfg.Limits.GraftAfter), int64(l.rtt)*3/2)
}

// graftDue requests the announced ops that have not arrived in time, by sending a GRAFT
// message to the peer that announced them. If several peers announced an op, the second
// peer is asked only after the first has failed to deliver. An unanswered request
// triggers an anti-entropy round.
func (r *Replicator) graftDue() {
	if r.choked {
		return
	}
	for _, w := range r.wants.takeDue(r.nowNs) {
		missing := r.notReceived(w.dots)
		if len(missing) == 0 {
			continue
		}
		if w.requested {
			r.requestRepair(w.link)
			continue
		}
		delay := r.graftDelay(w.link)
		var inFlight crdt.Dots
		if inFlight, missing = r.splitInFlight(w.link, missing, w.since, delay); len(inFlight) > 0 {
			r.wants.add(want{link: w.link, dots: inFlight, due: r.nowNs + delay, since: w.since})
		}
		waiting := r.wants.unrequested(missing)
		if len(waiting)+w.link.control.Grafts() > r.cfg.Limits.AnnounceSpans {
			r.dropWant(w.link, waiting) // more spans than the peer accepts in GRAFT requests
			continue
		}
		if len(waiting) > 0 {
			r.graft(w.link, waiting)
			r.repairsUntil = max(r.repairsUntil, r.nowNs+10*delay)
			r.wants.add(want{link: w.link, dots: waiting, due: r.nowNs + 10*delay, requested: true})
			missing = dotset.Minus(missing, waiting)
		}
		if len(missing) > 0 {
			r.wants.add(want{link: w.link, dots: missing, due: r.nowNs + 10*delay + 1, since: w.since})
		}
	}
}

// splitInFlight divides announced dots into those whose ops are probably still on their
// way, and the rest. The peer of l announced the dots at the time since. An op is
// probably on its way if the link that normally delivers its writer's ops (the parent
// link) has recently delivered another op.
//
// If the parent link of a busy writer has gone silent, splitInFlight also schedules an
// immediate request for all announced ops. Requesting them one by one would be slow:
// the first reply would look like a working parent link, so the other ops would be
// awaited again.
func (r *Replicator) splitInFlight(l *link, dots crdt.Dots, since, delay int64) (inFlight, rest crdt.Dots) {
	silent := false
	inFlight, rest = dotset.Split(dots, func(inc crdt.Inc) bool {
		if r.fedLocally(inc) {
			return r.nowNs-since < originTimeout
		}
		o := r.tree.origins[inc]
		if o == nil || o.parentLink() == nil {
			return false
		}
		alive, limit := delay, busyDelayFactor*delay
		switch {
		case directToOrigin(o.parentLink(), o):
			alive, limit = max(alive, originAlive), max(limit, originTimeout)
		// The parent link delivers ops in order and has already delivered later ones,
		// so these ops will not arrive on it.
		case since < o.gaplessSince:
			return false
		case o.steady(r.nowNs):
			alive, limit = steadyDelayFactor*alive, steadyDelayFactor*limit
			if l.role == RoleReserve { // fail over sooner: the rest of the zone depends on this node
				alive /= 2
			}
			if r.nowNs-o.deliveredAt >= alive {
				o.parent, silent = nil, true
			}
		}
		return r.nowNs-o.deliveredAt < alive && r.nowNs-since < limit
	})
	if silent {
		r.wants.expedite(r.nowNs)
	}
	return inFlight, rest
}

// handleGraft handles a GRAFT message, in which the peer requests missing ops and asks
// this node to push future ops from the same writers. Requests accumulate until the
// next frame is built, so that a single scan of the recent ops answers them all.
func (r *Replicator) handleGraft(l *link, dots crdt.Dots) {
	r.stats.GraftsReceived++
	r.markGrafted(l, dots)
	if l.ops.RequestedSpans()+len(dots) > r.cfg.Limits.AnnounceSpans {
		r.stats.DropGraft += int64(len(dots))
		r.requestRound(l, rounds.Graft, 0)
		return
	}
	l.ops.Request(dots)
	l.ops.Request(l.have.ExtractWriters(dots)) // the peer would request them next
}

// serveGrafts looks up the ops that the peer requested and queues them for sending. If
// some are no longer among the recent ops, it requests an anti-entropy round.
func (r *Replicator) serveGrafts(l *link, dots crdt.Dots) {
	found, missing := r.ring.find(dots, nil)
	r.stats.OpsGrafted += int64(len(found))
	for _, op := range found {
		if bytes := outbox.OpBytes(op); bytes <= r.cfg.Limits.LargeBytes {
			l.ops.Reply(op)
		} else if !l.ops.HasLarge(op) {
			r.enqueue(l, op, bytes)
		}
	}
	if len(missing) > 0 {
		r.requestRepair(l)
	}
}
