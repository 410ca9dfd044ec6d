package crdt

import "slices"

// A Proposal names closed incarnations that the members of a keyspace should seal or
// retire. One member makes it, and adopts it once all members have accepted it.
// Anti-entropy then carries the result to the others.
//
// Unlike a [Survey], a proposal is not affected by incarnations that close later, or by
// the deletion of values. A member's acceptance therefore stays valid after that member
// has failed.
type Proposal struct {
	// Seal lists the incarnations whose sets of dots become final, in ascending order.
	Seal []Inc
	// Retire lists the incarnations whose clock entries are deleted, in ascending order.
	// They have no live cells.
	Retire []Inc
	// Digest is a hash over the dots of the listed incarnations, and over the IDs of all
	// incarnations below the proposal's horizon.
	Digest uint64
}

// Horizon returns the lowest horizon that retires the incarnations in p.Retire. It is 0
// if there are none, so that a young cluster never treats the values of an older one as
// deleted.
func (p Proposal) Horizon() Inc {
	if len(p.Retire) == 0 {
		return 0
	}
	return slices.Max(p.Retire) + 1
}

// Backlog returns the incarnations that the replica could seal, and those older than
// limit that it could retire. The result has no digest; see [Replica.Propose].
func (r *Replica) Backlog(limit Inc, a Authors) (p Proposal) {
	limit = min(limit, r.floor(a))
	for inc, e := range r.clock.entries {
		switch {
		case !e.Closed:
		case inc < limit && !a.HasCells(inc):
			p.Retire = append(p.Retire, inc)
		case !e.Sealed:
			p.Seal = append(p.Seal, inc)
		}
	}
	slices.Sort(p.Seal)
	slices.Sort(p.Retire)
	return p
}

// Propose returns p with the digest of this replica. It reports false if a listed
// incarnation is not closed here, an incarnation to retire has a live cell, or an
// incarnation below the proposal's horizon may still write.
func (r *Replica) Propose(p Proposal, a Authors) (Proposal, bool) {
	horizon := p.Horizon()
	if r.floor(a) < horizon || slices.ContainsFunc(p.Retire, a.HasCells) {
		return p, false
	}
	p.Digest = mix(uint64(len(p.Seal)))
	for _, inc := range slices.Concat(p.Seal, p.Retire) {
		e := r.clock.entries[inc]
		if !e.Closed {
			return p, false
		}
		p.Digest = mixEntry(p.Digest, inc, r.withProvisional(a, inc, e), false)
	}
	// The new horizon retires every older incarnation that has no entry at the member
	// that adopts the proposal, so no other member may have an entry for one.
	for inc := range r.clock.entries {
		if inc != horizonInc && inc < horizon {
			p.Digest += mix(uint64(inc))
		}
	}
	return p, true
}

// Accepts reports whether this replica would make the same proposal.
func (r *Replica) Accepts(p Proposal, a Authors) bool {
	own, ok := r.Propose(p, a)
	return ok && own.Digest == p.Digest
}

// Adopt seals and retires the incarnations in p if the replica accepts p, and reports
// whether it did. The caller must know that the other members accept p too.
func (r *Replica) Adopt(p Proposal, a Authors) bool {
	if !r.Accepts(p, a) {
		return false
	}
	for _, inc := range p.Seal {
		r.seal(inc, a)
	}
	if r.clock.raiseHorizon(p.Horizon()) {
		r.changes.Clock = append(r.changes.Clock, horizonInc)
	}
	for _, inc := range p.Retire {
		r.clock.retire(inc)
		r.changes.Clock = append(r.changes.Clock, inc)
	}
	r.purgePending()
	return true
}
