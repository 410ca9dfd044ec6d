package gossip

import (
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
)

// plannedOps is the number of a writer's first ops that follow a tree which is computed from
// the member list. Learning a tree costs one op on every link, and most writers of a fleet
// write too little to repay that. A learned tree is better for the others, because it
// follows the fastest links.
const plannedOps = 8

// plannedChildren returns the links of the role RoleTree on which op is pushed if it follows a
// computed tree. The result ok is false if it does not, or if a child has no link; the other
// children still depend on this node then. A node whose member list differs may be left out,
// and then requests the op when it is announced.
func (r *Replicator) plannedChildren(op *crdt.Op) (children []*link, ok bool) {
	if op.Dot.Seq > plannedOps || r.cfg.Plan == nil {
		return nil, false
	}
	names, ok := r.cfg.Plan.Children(op.Dot.Inc)
	for _, l := range r.sortedLinks {
		if l.role == RoleTree && slices.Contains(names, nodeName(l.peer)) {
			children = append(children, l)
		}
	}
	return children, ok && len(children) == len(names)
}

// arePlanned reports whether all the ops of writer among dots follow a computed tree.
func (r *Replicator) arePlanned(dots crdt.Dots, writer crdt.Inc) bool {
	isLater := func(sp crdt.Span) bool { return sp.Inc == writer && sp.Hi > plannedOps }
	if r.cfg.Plan == nil || slices.ContainsFunc(dots, isLater) {
		return false
	}
	_, ok := r.cfg.Plan.Children(writer)
	return ok
}

// nodeName returns the name of a peer in the member list.
func nodeName(peer PeerID) string {
	name, _, _ := strings.Cut(string(peer), "/")
	return name
}
