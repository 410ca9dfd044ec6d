package overlay

import "slices"

// bridges is the number of gateway members per zone. Gateways have links to each
// neighboring zone. The first gateway carries the ops, and the others are standbys.
const bridges = 3

// Links lists the neighbors of a member by the role of the link. Each list is sorted,
// and no name appears in more than one.
type Links struct {
	Direct   []string // full mesh: each writer pushes its ops to every member
	Tree     []string // sparse topology: ops are forwarded along broadcast trees
	Bridge   []string // primary links to other zones, when the zones form a full mesh
	Reserve  []string // backup links to other zones, on which ops are only announced
	Complete bool     // true if the list Direct contains all other members
}

// Zones is a two-level topology for members in several zones. It has one Overlay within
// each zone, and one that connects the zones through gateway members. It is safe for
// concurrent reads.
type Zones struct {
	bridged bool
	all     *Overlay
	within  map[string]*Overlay
	among   *Overlay // its members are the zones
}

// NewZones returns the zone-aware topology of the given members, in any order. If the
// argument bridged is false, all members share a single topology regardless of zone, as
// in the first meshkv release.
func NewZones(members []Member, bridged bool) *Zones {
	z := &Zones{bridged: bridged, all: New(members), within: make(map[string]*Overlay), among: New(nil)}
	z.buildZones()
	return z
}

// buildZones builds the Overlay of each zone. If there is only one zone, it shares z.all.
func (z *Zones) buildZones() {
	byZone := make(map[string][]Member)
	for name, zone := range z.all.zones {
		byZone[zone] = append(byZone[zone], Member{name, zone})
	}
	for zone, members := range byZone {
		if _, known := z.within[zone]; !known {
			z.among.add(Member{Name: zone})
		}
		if z.within[zone] = z.all; len(byZone) > 1 {
			z.within[zone] = New(members)
		}
	}
}

// Add inserts m, which must not be a member yet.
func (z *Zones) Add(m Member) {
	z.all.add(m)
	switch o := z.within[m.Zone]; o {
	case nil:
		z.buildZones()
	case z.all:
	default:
		o.add(m)
	}
}

// Links returns the neighbors of the member self, considering only the members for
// which in returns true. If self is not a member, it has no neighbors.
func (z *Zones) Links(self string, in func(name string) bool) (l Links) {
	if !z.all.Has(self) {
		return Links{}
	}
	seen := func(name string) bool { return name == self || in(name) }
	if !z.usesBridges(seen) {
		l.add(z.all.Among(self, in))
		l.Complete = l.Tree == nil
		return l
	}
	zone := z.all.zones[self]
	l.add(z.within[zone].Among(self, in))
	ours := z.within[zone].first(bridges, seen)
	if !slices.Contains(ours, self) {
		return l
	}
	first := &l.Tree
	others, complete := z.among.Among(zone, func(other string) bool { return len(z.within[other].first(1, seen)) > 0 })
	if complete {
		first = &l.Bridge
	}
	for _, other := range others {
		theirs := z.within[other].first(bridges, seen)
		for i := range bridges {
			peer := theirs[i%len(theirs)]
			switch {
			case ours[i%len(ours)] != self || slices.Contains(*first, peer) || slices.Contains(l.Reserve, peer):
			case i == 0:
				*first = append(*first, peer)
			default:
				l.Reserve = append(l.Reserve, peer)
			}
		}
	}
	slices.Sort(*first)
	slices.Sort(l.Reserve)
	return l
}

func (l *Links) add(names []string, complete bool) {
	if complete {
		l.Direct = names
	} else {
		l.Tree = names
	}
}

// Partner picks an anti-entropy partner for the member named self, or returns "" if
// there is no other member. The argument draw is a random number that determines the
// choice. The partner may be in another zone, so that zones can still converge when all
// their bridges are down.
func (z *Zones) Partner(self string, draw uint64) string { return z.all.Partner(self, draw) }

// usesBridges reports whether the members that the filter function accepts should use
// one topology per zone, connected by bridges. That requires at least two zones, and at
// least one zone with several members. If each member has its own zone, every hop
// crosses zones anyway.
func (z *Zones) usesBridges(in func(name string) bool) bool {
	if !z.bridged || len(z.within) < 2 || len(z.within) == z.all.Len() {
		return false
	}
	zones, shared := 0, false
	for _, o := range z.within {
		n := len(o.first(2, in))
		zones += min(n, 1)
		shared = shared || n == 2
		if zones > 1 && shared {
			return true
		}
	}
	return false
}

// first returns the first n members, in hash order, that the filter function accepts.
// All nodes with the same member list get the same result.
func (o *Overlay) first(n int, in func(name string) bool) (names []string) {
	for _, p := range o.rings[rings-1] {
		if len(names) == n {
			break
		}
		if in(p.name) {
			names = append(names, p.name)
		}
	}
	return names
}
