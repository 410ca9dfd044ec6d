package gossip

import (
	"math"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// In a sparse topology, positions follow a spanning tree that needs no messages of its own.
// A position crosses a link outside the tree in both directions, so both ends see a
// duplicate, and both stop using the link. If the tree breaks, the nodes behind the break
// send their outdated position on all links, which makes their peers use those links again.
const (
	// positionOverdue is how long a mirror waits for a new position before it asks for one.
	// While none comes, the wait grows up to maxPositionWait.
	positionOverdue = int64(1100 * time.Millisecond)
	maxPositionWait = int64(5 * time.Second)
	// maxDuplicateDelay is how long after a position's arrival a copy of it is a duplicate, and not a request.
	maxDuplicateDelay = int64(750 * time.Millisecond)
)

// Announce broadcasts the current position of the mirror's source keyspace. The other
// replicas use the position to compute how stale they are. One of the nodes that feed
// the mirror should call Announce at least once per second, even if nothing has
// changed.
func (r *Replicator) Announce(now time.Time, seq, revision uint64) {
	r.beginCall(now)
	p := Position{Seq: seq, Revision: revision, At: crdt.HLCAt(r.wallNs / int64(time.Millisecond))}
	if r.mirror.origin == 0 || !p.newer(r.mirror.newest) {
		return
	}
	r.recordPosition(p)
	for _, l := range r.sortedLinks {
		if l.role != RoleQuiet {
			r.sendPosition(l)
		}
	}
}

// handlePosition handles a beacon (heartbeat) that reports the progress of the strong
// keyspace that this replica mirrors. It records the position, and forwards the beacon
// on links other than from.
//
// Within a full mesh the beacon is not forwarded, because the first member to get it sends
// it to all others.
func (r *Replicator) handlePosition(from *link, b beacon) {
	if !b.position.newer(r.mirror.newest) {
		r.handleKnownPosition(from, b.position)
		return
	}
	ahead := b.at.WallMs() - r.wallNs/int64(time.Millisecond)
	switch {
	case ahead > r.cfg.Limits.MaxClockDrift.Milliseconds():
		r.stats.DropBeacon++ // the lag sample is dropped, but the position is still used
	case r.mirror.newestAt != 0: // the first position may predate this mirror; see sendFirstPosition
		r.lags.record(r.lags.origin(b.origin), -ahead, r.nowNs)
	}
	r.recordPosition(b.position)
	from.position = b.position
	for _, l := range r.sortedLinks {
		if l != from && forwardsByDefault(from, l) && !l.skipsPositions {
			r.sendPosition(l)
		}
	}
}

// handleKnownPosition handles a position that is no newer than this mirror's.
func (r *Replicator) handleKnownPosition(from *link, p Position) {
	m := &r.mirror
	switch {
	case from.role != RoleTree || !from.asksForPositions:
	case m.newest.newer(p): // a request, which may lack only the last position
		from.skipsPositions = false
		r.sendPosition(from)
	case r.nowNs-m.newestAt < maxDuplicateDelay: // otherwise the peer waits for a position, as this node does
		from.skipsPositions = true
		if from.position != m.newest { // only this end had stopped using the link, so the peer has seen no duplicate
			r.sendPosition(from)
		}
	}
}

func (r *Replicator) sendPosition(l *link) {
	l.position = r.mirror.newest
	r.sendBeacon(l, beacon{origin: r.mirror.origin, at: r.mirror.newest.At, position: r.mirror.newest})
}

// sendFirstPosition sends the newest position to a peer that has just opened its mirror or its
// link, unless the position is overdue. The peer may need a position to complete its initial sync.
func (r *Replicator) sendFirstPosition(l *link) {
	if r.mirror.newestAt != 0 && r.nowNs < r.mirror.newestAt+positionOverdue {
		r.sendPosition(l)
	}
}

// positionRequestDue returns when to ask the peer of l for a new position.
func (r *Replicator) positionRequestDue(l *link) int64 {
	if l.role != RoleTree || r.mirror.newestAt == 0 {
		return math.MaxInt64
	}
	return r.onSharedTick(l, max(r.mirror.newestAt+positionOverdue, l.nextPositionRequest))
}

// tickPositions asks the neighbors for a new position if that is overdue.
func (r *Replicator) tickPositions() {
	for _, l := range r.sortedLinks {
		if r.nowNs >= r.positionRequestDue(l) {
			l.nextPositionRequest = r.nowNs + min((r.nowNs-r.mirror.newestAt)/2, maxPositionWait)
			l.skipsPositions = false
			r.sendPosition(l)
		}
	}
}

func (r *Replicator) recordPosition(p Position) {
	m := &r.mirror
	r.advanceReached()
	m.newest, m.newestAt = p, r.nowNs
	for _, l := range r.sortedLinks {
		l.nextPositionRequest = 0
	}
	if n := len(m.pending); n > 0 && m.pending[n-1].Seq == p.Seq {
		m.pending[n-1] = p
		return
	}
	if len(m.pending) >= maxPendingPositions {
		kept := m.pending[:0]
		for i := 0; i < maxPendingPositions; i += 2 {
			kept = append(kept, m.pending[i])
		}
		m.pending = kept
	}
	m.pending = append(m.pending, p)
}

// A MirrorPosition describes how far a mirror lags behind its source.
type MirrorPosition struct {
	// Seq is the sequence number up to which this replica has all of the source's ops.
	Seq uint64
	// Newest is the highest sequence number known to exist. The mirror is at least
	// Newest-Seq ops behind.
	Newest uint64
	// Reached is the latest announced position that this replica has caught up with, or
	// zero if there is none yet. The mirror has every write up to Reached.At, by the
	// announcing node's clock.
	Reached Position
}

// MirrorPosition returns the replication progress of this mirror, or the zero value if
// the keyspace is not a mirror.
func (r *Replicator) MirrorPosition() MirrorPosition {
	m := &r.mirror
	if m.origin == 0 {
		return MirrorPosition{}
	}
	r.advanceReached()
	e := r.replica.Clock().Entry(m.origin)
	return MirrorPosition{Seq: e.Prefix, Newest: max(e.Max(), m.newest.Seq), Reached: m.reached}
}

// advanceReached updates mirror.reached to the latest announced position whose ops have
// all been applied.
func (r *Replicator) advanceReached() {
	m := &r.mirror
	prefix, n := r.replica.Clock().Entry(m.origin).Prefix, 0
	for n < len(m.pending) && m.pending[n].Seq <= prefix {
		p := m.pending[n]
		p.At = max(p.At, m.reached.At) // keep At monotonic: a new announcer's clock may be behind
		m.reached = p
		n++
	}
	m.pending = slices.Delete(m.pending, 0, n)
}
