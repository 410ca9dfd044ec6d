package gateways

import (
	"slices"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
)

const (
	// MaxHops is the number of gateways on one path: one for each site.
	MaxHops = 2

	maxCandidates = 5 // members that one search asks, besides the current gateways
	maxFound      = 3 // gateways that one search finds; a node publishes no more relays than that
)

// Candidates returns the members to ask for a connection to the blocked member, best first: the
// current gateways, the seed, the gateways of a linked peer, and linked peers at random. It takes
// only one seed, which may be zero, so that many seeds do not crowd out the other candidates. It
// shuffles linked.
func (s *Search) Candidates(blocked string, seed Gateway, linked []string, members Members) (all []Gateway) {
	add := func(g Gateway) {
		m := members(g.Name)
		if m.Status != liveness.Alive || !m.SupportsGateways || m.Name == blocked {
			return
		}
		if g.SeedAddr == m.Addr {
			g.SeedAddr = ""
		}
		if len(all) < len(s.gateways)+maxCandidates && !slices.Contains(all, g) {
			all = append(all, g)
		}
	}
	for _, g := range s.gateways {
		add(g)
	}
	add(Gateway{Name: seed.Name})
	add(seed)
	s.rand.Shuffle(len(linked), func(i, j int) { linked[i], linked[j] = linked[j], linked[i] })
	if i := slices.IndexFunc(linked, func(name string) bool { return members(name).Partial }); i >= 0 {
		for _, relay := range members(linked[i]).Relays {
			add(Gateway{Name: relay})
		}
	}
	for _, name := range linked {
		add(Gateway{Name: name})
	}
	return all
}

// Shortest returns the first few candidates with the shortest path. hops has the number of gateways
// on the path of each candidate, or 0 if the candidate failed.
func Shortest(candidates []Gateway, hops []byte) (found []Gateway) {
	for n := byte(1); n <= MaxHops && len(found) == 0; n++ {
		for i, c := range candidates {
			if hops[i] == n && len(found) < maxFound && !contains(found, c.Name) {
				found = append(found, c)
			}
		}
	}
	return found
}
