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
// computed tree. The result ok is false if it does not. A node whose member list differs may
// be left out, and then requests the op when it is announced.
func (r *Replicator) plannedChildren(op *crdt.Op) (children []*link, ok bool) {
	if op.Dot.Seq > plannedOps || r.cfg.Children == nil {
		return nil, false
	}
	names, ok := r.cfg.Children(op.Dot.Inc)
	for _, l := range r.sortedLinks {
		if name, _, _ := strings.Cut(string(l.peer), "/"); l.role == RoleTree && slices.Contains(names, name) {
			children = append(children, l)
		}
	}
	return children, ok && len(children) == len(names)
}
