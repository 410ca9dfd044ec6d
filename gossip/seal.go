package gossip

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// Survey summarizes the writes that the replica holds from processes that have ended
// (closed incarnations). Members compare their surveys, and if all match, they declare
// those sets of writes final; see [crdt.Replica.Survey]. The argument a must index the
// replica's live cells. Cells that are held back for causal order are included.
func (r *Replicator) Survey(a crdt.Authors) crdt.Survey { return r.replica.Survey(r.authors(a)) }

// Agree applies an agreement among all remaining members that they hold the same writes
// from ended processes (closed incarnations). It declares those sets of writes final,
// and removes old incarnations from the clock; see [crdt.Replica.Agree].
//
// It reports false if the agreement does not match the replica's current state, or if
// cells that are held back for causal order may still receive their dependencies.
func (r *Replicator) Agree(now time.Time, agreed crdt.Agreement, a crdt.Authors) bool {
	r.beginCall(now)
	if r.AwaitsDependencies() {
		return false
	}
	// The agreement marks all writes of ended processes as seen. A write that is seen
	// but not stored counts as deleted, so first move the buffered cells of those
	// processes into the replica.
	if len(r.causal.buffered.index) > 0 {
		if own := r.Survey(a); own.Digest != agreed.Digest || own.Floor < agreed.Horizon {
			return false
		}
		clock := r.replica.Clock()
		r.releaseCells(r.causal.buffered.takeAll(func(c *crdt.Cell) bool { return clock.Entry(c.Dot.Inc).Closed }))
	}
	ok := r.replica.Agree(agreed, r.authors(a))
	r.processChanges()
	return ok
}

// Backlog returns the incarnations that could be sealed or retired; see
// [crdt.Replica.Backlog]. The result blocking reports whether a removal or a causally
// ordered write is waiting until one of them is sealed.
func (r *Replicator) Backlog(limit crdt.Inc, a crdt.Authors) (p crdt.Proposal, blocking bool) {
	p = r.replica.Backlog(limit, r.authors(a))
	unsealed := func(inc crdt.Inc) bool {
		e := r.replica.Clock().Entry(inc)
		return e.Closed && !e.Sealed
	}
	for inc, ops := range r.causal.blocked {
		blocking = blocking || len(ops) > 0 && unsealed(inc)
	}
	for d := range r.causal.buffered.index {
		blocking = blocking || unsealed(d.Inc)
	}
	return p, blocking || slices.ContainsFunc(r.replica.Pending(), func(sp crdt.Span) bool { return unsealed(sp.Inc) })
}

// Propose is like [crdt.Replica.Propose], and includes the cells that are held back for
// causal order. It reports false while those may still receive their dependencies.
func (r *Replicator) Propose(p crdt.Proposal, a crdt.Authors) (crdt.Proposal, bool) {
	if r.AwaitsDependencies() {
		return p, false
	}
	return r.replica.Propose(p, r.authors(a))
}

// Adopt applies a proposal that all members have accepted; see [crdt.Replica.Adopt].
func (r *Replicator) Adopt(now time.Time, p crdt.Proposal, a crdt.Authors) bool {
	r.beginCall(now)
	if own, ok := r.Propose(p, a); !ok || own.Digest != p.Digest {
		return false
	}
	// A write that is seen but not stored counts as deleted, as in Agree.
	r.releaseCells(r.causal.buffered.takeAll(func(c *crdt.Cell) bool {
		_, sealed := slices.BinarySearch(p.Seal, c.Dot.Inc)
		return sealed
	}))
	ok := r.replica.Adopt(p, r.authors(a))
	r.processChanges()
	return ok
}
