package overlay

import "slices"

// Trees computes one member's part of a shortest-path tree for each writer. Members with the
// same member list compute the same trees, so a write can follow its tree without any message
// that builds it. Trees is safe for concurrent reads.
type Trees struct {
	names     []string
	neighbors [][MaxDegree]int32 // by index in names; may contain duplicates
	index     map[string]int32
	self      int32
	gateway   int32 // where writes from other zones enter, or -1
}

// Trees returns the trees among the members that self reaches without a bridge. It returns nil
// if those members form a full mesh, or if the zones do not.
func (z *Zones) Trees(self string) *Trees {
	all := func(string) bool { return true }
	o, bridged := z.all, z.usesBridges(all)
	if bridged {
		o = z.within[z.all.zones[self]]
	}
	if !z.all.Has(self) || o.Len() <= MaxComplete || bridged && z.among.Len() > MaxComplete {
		return nil
	}
	n := o.Len()
	t := &Trees{neighbors: make([][MaxDegree]int32, n), index: make(map[string]int32, n), gateway: -1}
	for i, p := range o.rings[0] {
		t.names, t.index[p.name] = append(t.names, p.name), int32(i)
	}
	for i, ring := range o.rings {
		previous := t.index[ring[n-1].name]
		for _, p := range ring {
			member := t.index[p.name]
			t.neighbors[previous][2*i], t.neighbors[member][2*i+1] = member, previous
			previous = member
		}
	}
	t.self = t.index[self]
	if bridged {
		t.gateway = t.index[o.first(1, all)[0]]
	}
	return t
}

// Children returns the sorted names of the neighbors to which this member forwards the writes
// of origin, which must be a member of any zone.
func (t *Trees) Children(origin string) (children []string) {
	root, local := t.index[origin]
	if !local {
		root = t.gateway
	}
	if root < 0 {
		return nil
	}
	reached := make([]bool, len(t.names))
	reached[root] = true
	for queue := []int32{root}; ; queue = queue[1:] { // the rings are connected, so this reaches t.self
		parent, before := queue[0], len(queue)
		for _, member := range t.neighbors[parent] {
			if !reached[member] {
				reached[member], queue = true, append(queue, member)
			}
		}
		if parent != t.self {
			continue
		}
		for _, member := range queue[before:] {
			children = append(children, t.names[member])
		}
		slices.Sort(children)
		return children
	}
}
