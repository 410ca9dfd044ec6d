package overlay

import (
	"cmp"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Sizes of a topology.
const (
	rings      = 4
	zonedRings = 2 // the first zonedRings rings keep the members of each zone adjacent
	// MaxDegree is the maximum number of neighbors that a member has on the rings.
	MaxDegree = 2 * rings
	// MaxComplete is the largest number of members that form a full mesh. Up to this
	// size, delivering in one hop is worth the extra connections.
	MaxComplete = 17
)

// A Member is a node that holds the keyspace.
type Member struct{ Name, Zone string }

// A position is a member's sort key on one ring. zone is 0 on the rings that ignore
// zones.
type position struct {
	zone, hash uint64
	name       string
}

func (p position) compare(other position) int {
	if c := cmp.Or(cmp.Compare(p.zone, other.zone), cmp.Compare(p.hash, other.hash)); c != 0 {
		return c // comparing the names would dominate the cost of sorting a ring
	}
	return cmp.Compare(p.name, other.name)
}

// positionOf returns the position of m on ring i. The two zoned rings also order the
// zones differently, so that each zone is adjacent to several others.
func positionOf(m Member, i int) position {
	p := position{hash: mix(xxhash.Sum64String(m.Name), uint64(i)), name: m.Name}
	if i < zonedRings {
		p.zone = mix(xxhash.Sum64String(m.Zone), uint64(i))
	}
	return p
}

// Position returns the position of the named member on a ring that ignores zones. In a sparse
// topology, the members with the next higher and the next lower position are its neighbors.
func Position(name string) uint64 { return positionOf(Member{Name: name}, rings-1).hash }

// mix hashes h with a key, using the SplitMix64 finalizer (Steele et al. 2014).
func mix(h, key uint64) uint64 {
	h += (key + 1) * 0x9e3779b97f4a7c15
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}

// An Overlay is a topology that arranges a set of members on hash rings, which
// determine their neighbors. It is safe for concurrent reads.
type Overlay struct {
	rings [rings][]position // each ring is sorted
	zones map[string]string
}

// New returns the topology of members, whose order does not matter. If a name occurs
// more than once, the last entry wins.
func New(members []Member) *Overlay {
	o := &Overlay{zones: make(map[string]string, len(members))}
	for _, m := range members {
		o.zones[m.Name] = m.Zone
	}
	for i := range o.rings {
		ring := make([]position, 0, len(o.zones))
		for name, zone := range o.zones { // map order is irrelevant, because the ring is sorted below
			ring = append(ring, positionOf(Member{name, zone}, i))
		}
		slices.SortFunc(ring, position.compare)
		o.rings[i] = ring
	}
	return o
}

// add inserts m, which must not be a member yet.
func (o *Overlay) add(m Member) {
	o.zones[m.Name] = m.Zone
	for i := range o.rings {
		p := positionOf(m, i)
		at, _ := slices.BinarySearchFunc(o.rings[i], p, position.compare)
		o.rings[i] = slices.Insert(o.rings[i], at, p)
	}
}

// find returns the index of the named member on ring i.
func (o *Overlay) find(name string, i int) int {
	at, _ := slices.BinarySearchFunc(o.rings[i], positionOf(Member{name, o.zones[name]}, i), position.compare)
	return at
}

// Len returns the number of members.
func (o *Overlay) Len() int { return len(o.zones) }

// Has reports whether there is a member of that name.
func (o *Overlay) Has(name string) bool {
	_, ok := o.zones[name]
	return ok
}

// Partner picks any member except the one named self, or returns "" if there is no
// other member. The argument draw determines the choice, which is uniform if draw is a
// uniformly random number.
func (o *Overlay) Partner(self string, draw uint64) string {
	n := uint64(o.Len())
	if !o.Has(self) {
		if n == 0 {
			return ""
		}
		return o.rings[rings-1][draw%n].name
	}
	if n == 1 {
		return ""
	}
	at := uint64(o.find(self, rings-1))
	return o.rings[rings-1][(at+1+draw%(n-1))%n].name
}
