package wireguard

import (
	"encoding/binary"
	"slices"
)

// nextHops returns the ID of the first hop from self to each host that has a path.
//
// WireGuard accepts a source address only from the peer to which it routes that address.
// The path from a to b must therefore be the reverse of the path from b to a, and each
// relay must continue it. Both hold if the shortest path is unique, so among the paths with
// the fewest hops, the lowest sum of pseudorandom link weights wins. The weights also spread
// the pairs of hosts over the relays.
func nextHops(self Host, hosts []Host) map[int]int {
	type path struct {
		to     Host
		first  int
		weight uint64
	}
	hops, unreached := map[int]int{}, slices.Clone(hosts)
	for frontier := []path{{to: self}}; len(frontier) > 0; { // breadth-first
		var next []path
		unreached = slices.DeleteFunc(unreached, func(h Host) bool {
			var best path
			found := false
			for _, p := range frontier {
				if w := p.weight + weight(p.to, h); (!found || w < best.weight) && linked(p.to, h) {
					if best, found = (path{h, p.first, w}), true; p.to.ID == self.ID {
						best.first = h.ID
					}
				}
			}
			if found {
				next, hops[h.ID] = append(next, best), best.first
			}
			return found
		})
		frontier = next
	}
	return hops
}

// linked reports whether both hosts announce their link. A host can thus not attract
// traffic on its own, and the last announcement of a dead host does no harm.
func linked(a, b Host) bool {
	_, ab := slices.BinarySearch(a.Links, b.ID)
	_, ba := slices.BinarySearch(b.Links, a.ID)
	return ab && ba
}

// weight is symmetric, and as random as the keys.
func weight(a, b Host) uint64 {
	return (binary.BigEndian.Uint64(a.Key[:]) | 1) * (binary.BigEndian.Uint64(b.Key[:]) | 1) >> 16
}
