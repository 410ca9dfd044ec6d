package model

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// votes is the shared state of sealing by proposals in a schedule.
type votes struct {
	proposal *crdt.Proposal
	// acks holds the digest of the proposal that each node has accepted, or 0. An
	// acceptance survives whatever happens to its node afterwards: a failure, a restart
	// from any data directory, or leaving the keyspace.
	acks []uint64
}

// propose makes a random node replace the proposal with a part of its backlog.
func (w *world) propose() {
	x := w.node()
	limit := max(w.lastInc, retireAge) - retireAge
	for _, n := range w.nodes {
		if !w.gone[x.id][n.id] {
			limit = min(limit, w.views[x.id][n.id])
		}
	}
	p := x.real.Backlog(limit, x.cells)
	if w.chance(30) {
		p.Seal, p.Retire = p.Seal[:len(p.Seal)/2], p.Retire[:len(p.Retire)/2]
	}
	p, ok := x.real.Propose(p, x.cells)
	if !ok {
		w.fail("node %d: cannot propose its own backlog %+v", x.id, p)
	}
	if x.synced && len(p.Seal)+len(p.Retire) > 0 {
		w.tally.Proposed++
		w.votes.proposal = &p
	}
}

// vote makes a random node accept the proposal, or withdraw its acceptance.
func (w *world) vote() {
	n, p := w.node(), w.votes.proposal
	if p == nil || !n.synced || w.orderly && w.hasLateOp(n, p.Horizon()) {
		return
	}
	if w.orderly { // a node waits before it accepts, for longer than the others take to withdraw
		for _, other := range w.nodes {
			w.withdraw(other)
		}
	}
	if w.withdraw(n); n.real.Accepts(*p, n.cells) {
		w.tally.Accepted++
		w.votes.acks[n.id] = p.Digest
	}
}

// withdraw makes n withdraw its acceptance of the proposal if it no longer holds.
func (w *world) withdraw(n *node) {
	if p := w.votes.proposal; w.votes.acks[n.id] == p.Digest && n.synced && !n.real.Accepts(*p, n.cells) {
		w.tally.Withdrawn++
		w.votes.acks[n.id] = 0
	}
}

// adopt makes a random node adopt the proposal if all members have accepted it. Unless the
// schedule is orderly, the node gives up on members that it has reaped, and on some that
// died before they answered.
func (w *world) adopt() {
	x, p := w.node(), w.votes.proposal
	if p == nil || !x.synced || w.orderly && w.hasLateOp(x, p.Horizon()) {
		return
	}
	unanimous := true
	for _, n := range w.nodes {
		switch ack := w.votes.acks[n.id]; {
		case ack == p.Digest, w.bug == bugAnyAck && ack != 0:
		case n != x && (w.gone[x.id][n.id] || !w.orderly && w.chance(20) || w.bug == bugSkipSilent):
			unanimous = false
		default:
			return
		}
	}
	if !x.real.Adopt(*p, x.cells) {
		return
	}
	w.tally.Adopted++
	w.tally.RetiredByProposal += len(p.Retire)
	if !unanimous {
		w.tally.AdoptedWithoutAll++
	}
	x.ref.adopt(*p)
	w.persist(x)
	w.check(x)
	if w.orderly {
		w.checkFinal(x, *p)
		w.discardOldOps(x, p.Horizon())
	}
	w.votes.proposal = nil
}

// checkFinal checks that, after x has adopted p, no node has a write that x lacks from an
// incarnation that p sealed, or a value from an incarnation that p retired.
func (w *world) checkFinal(x *node, p crdt.Proposal) {
	for _, n := range w.nodes {
		n.forEachKnown(func(d crdt.Dot) {
			if slices.Contains(p.Seal, d.Inc) && !x.real.Clock().Contains(d) {
				w.fail("node %d: sealed %v without %v, which node %d has", x.id, d.Inc, d, n.id)
			}
		})
		for c := range n.cells.All() {
			if slices.Contains(p.Retire, c.Dot.Inc) {
				w.fail("node %d: retired %v, but %v is live at node %d", x.id, c.Dot.Inc, c.Dot, n.id)
			}
		}
	}
}
