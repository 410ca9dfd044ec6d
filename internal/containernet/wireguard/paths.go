package wireguard

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// A path leads from the local host to another.
type path struct {
	to     Host
	first  int    // ID of the first hop
	mtu    int    // the lowest of the hosts and the announced links on the path
	cost   int    // sum of the links' costs
	weight uint64 // sum of the links' pseudorandom weights
}

// shortestPaths returns the path from self to each host that has one, by ID.
//
// WireGuard accepts a source address only from the peer to which it routes that address.
// The path from a to b must therefore be the reverse of the path from b to a, and each
// relay must continue it. Both hold if all hosts use the same announcements, and the
// shortest path is unique.
//
// The fewest hops win, because every relay decrypts the packets. Next comes the lowest cost,
// and then the lowest sum of pseudorandom weights, which also spreads the pairs of hosts over
// equally good relays. Version 0.4 knows neither costs nor NoRelay, so both apply only if
// every host measures its links.
func shortestPaths(self Host, hosts []Host) map[int]path {
	measured := self.Measures && !slices.ContainsFunc(hosts, func(h Host) bool { return !h.Measures })
	paths, unreached := map[int]path{}, slices.Clone(hosts)
	for frontier := []path{{to: self, mtu: self.MTU}}; len(frontier) > 0; { // breadth-first
		var next []path
		unreached = slices.DeleteFunc(unreached, func(h Host) bool {
			var best path
			found := false
			for _, p := range frontier {
				if !linked(p.to, h) {
					continue
				}
				longer := p.extend(h, measured)
				if p.to.ID == self.ID {
					longer.first = h.ID
				}
				if !found || cmp.Or(cmp.Compare(longer.cost, best.cost), cmp.Compare(longer.weight, best.weight)) < 0 {
					best, found = longer, true
				}
			}
			if found {
				paths[h.ID] = best
			}
			if found && !(measured && h.NoRelay) {
				next = append(next, best)
			}
			return found
		})
		frontier = next
	}
	return paths
}

// extend returns p with a further link, to h.
func (p path) extend(h Host, measured bool) path {
	out, back := p.to.Measured.To(h.ID), h.Measured.To(p.to.ID)
	if measured {
		p.cost += min(max(out.Cost, back.Cost, 0), maxCost)
	}
	p.weight += weight(p.to, h)
	p.to, p.mtu = h, min(p.mtu, h.MTU, max(cmp.Or(out.MTU, h.MTU), MinMTU))
	return p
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
