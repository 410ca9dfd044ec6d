package gossip

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
)

// blockedDeleteTTL is how long a blocked mass deletion is remembered. During that time,
// a later round that deletes the same cells can count as confirmed.
const blockedDeleteTTL = 10 * time.Minute

// maxBlockedDeletes limits the blocked deletions that are remembered. The oldest is
// evicted first.
const maxBlockedDeletes = 4

// A blockedDelete records the cells that an anti-entropy round with peer would have
// deleted if the circuit breaker had not stopped it.
type blockedDelete struct {
	peer PeerID
	dots crdt.Dots
	at   int64
}

// A deleteBreaker is a circuit breaker for mass deletions. If an anti-entropy round
// would delete a large part of the keyspace, the breaker blocks the deletions until a
// second round confirms them. Without the breaker, a peer that lost its cells but kept
// its clock would erase those cells on every replica. See docs/design/replicas.md.
//
// The breaker does not take a majority vote, for two reasons. Peers that have not yet
// seen a real bulk delete would outvote the peer that has, and two replicas have no
// majority.
type deleteBreaker struct {
	blocked       []blockedDelete
	overrideUntil int64 // the operator has allowed all deletions until this time
}

// blockedCells returns the number of cells in the largest blocked deletion that has not
// expired.
func (f *deleteBreaker) blockedCells(nowNs int64) (n int) {
	for _, v := range f.blocked {
		if nowNs-v.at < int64(blockedDeleteTTL) {
			n = max(n, dotset.Size(v.dots))
		}
	}
	return n
}

// OpenFuse is the operator's override of the circuit breaker for mass deletions. For
// the duration d, anti-entropy rounds may delete any number of cells. Blocked rounds
// are retried at once.
func (r *Replicator) OpenFuse(now time.Time, d time.Duration) {
	r.beginCall(now)
	r.breaker.overrideUntil = r.nowNs + int64(d)
	for _, v := range r.breaker.blocked {
		if l := r.links[v.peer]; l != nil {
			r.requestRound(l, rounds.Operator, 0)
		}
	}
	r.startRounds()
}

// allowDeletes reports whether an anti-entropy round with peer may delete the local
// cells named by dots. The argument theirs is the peer's clock. If the deletions are
// not allowed, allowDeletes records the attempt.
//
// It has to tell real deletions from data that the peer has lost. A real deletion is a
// write, and adds a dot to the peer's clock; lost data adds none. So the deletions are
// allowed if the peer's clock has at least one new dot per deleted cell.
//
// Otherwise, only a limited number of cells may be deleted without confirmation. A
// deletion is confirmed if an earlier, blocked round with another peer would have
// deleted the same cell. If no other peer can confirm it, the same peer can, by
// repeating the deletion after Limits.FuseRetry.
func (r *Replicator) allowDeletes(peer PeerID, theirs *crdt.Clock, dots crdt.Dots) bool {
	lim := &r.cfg.Limits
	limit := max(lim.FuseDrops, r.replica.Cells().Len()*lim.FusePercent/100)
	count := dotset.Size(dots)
	// Allow one deletion for each write that the peer has seen and this replica has
	// not, because each such write could be a delete. Do not count the writes that
	// created the cells being deleted. Those look unseen if an unfinished round
	// delivered the cells, but they are known not to be deletes.
	if count <= limit || count <= dotset.Size(dotset.Minus(r.unseenDots(theirs), dots)) {
		return true
	}
	r.breaker.blocked = slices.DeleteFunc(r.breaker.blocked, func(v blockedDelete) bool { return r.nowNs-v.at >= int64(blockedDeleteTTL) })
	since := r.nowNs
	for _, v := range r.breaker.blocked {
		if v.peer == peer {
			since = min(since, v.at)
		}
	}
	alone := r.nowNs-since >= int64(lim.FuseRetry) && r.noOtherWitness(peer, since)
	rest := dots
	for _, v := range r.breaker.blocked {
		if v.peer != peer || alone {
			rest = dotset.Minus(rest, v.dots)
		}
	}
	if r.nowNs < r.breaker.overrideUntil || dotset.Size(rest) <= limit {
		r.stats.FuseReleased++
		r.breaker.blocked = nil
		return true
	}
	r.stats.FuseBlown++
	kept := slices.DeleteFunc(r.breaker.blocked, func(v blockedDelete) bool { return v.peer == peer })
	if len(kept) >= maxBlockedDeletes {
		kept = kept[1:]
	}
	// Keep the time of the peer's first attempt. Otherwise every repeated attempt would
	// restart the FuseRetry delay.
	r.breaker.blocked = append(kept, blockedDelete{peer: peer, dots: dots, at: since})
	return false
}

// noOtherWitness reports whether peer is the only peer that can confirm a blocked mass
// deletion. The argument since is the time at which the deletion was first blocked. The
// result is true if every other link is in sync, or has concluded a round after that
// time.
func (r *Replicator) noOtherWitness(peer PeerID, since int64) bool {
	for _, l := range r.sortedLinks {
		if l.peer != peer && !l.summaries.InSync() && l.rounds.ConcludedAt() <= since {
			return false
		}
	}
	return true
}
