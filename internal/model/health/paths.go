package health

import "slices"

// A Detour describes a server that depends on other servers to reach its peers.
type Detour struct {
	// Via names the servers that relay for it.
	Via []string
	// Partial means that it needs them even to reach servers that accept connections.
	Partial bool
	// Direct names the servers to which it is known to need no relay, such as those in its LAN.
	Direct []string
}

// connected reports whether two running voters can talk while the servers in down are stopped.
func connected(a, b Replica, down []string) bool {
	oneWay := func(from, to Replica) bool {
		d := from.Detour
		return d != nil && (slices.Contains(d.Direct, to.Server) || to.Detour == nil && !d.Partial)
	}
	relayed := func(r Replica) bool {
		return r.Detour == nil || slices.ContainsFunc(r.Detour.Via, func(relay string) bool { return !slices.Contains(down, relay) })
	}
	return a.ID == b.ID || oneWay(a, b) || oneWay(b, a) || relayed(a) && relayed(b)
}

// survives reports whether some healthy voter can still lead a majority of healthy voters while
// the servers in down are stopped.
func (g *Group) survives(down []string) bool {
	works := func(r Replica) bool { return r.Voter && r.State == Healthy && !slices.Contains(down, r.Server) }
	return slices.ContainsFunc(g.Replicas, func(leader Replica) bool {
		return works(leader) && g.countVoters(func(r Replica) bool { return works(r) && connected(leader, r, down) }) >= g.quorum()
	})
}

// pathCut returns a smallest set of at most limit servers whose failure would cost the group its
// quorum, if there is one. limit is the number of spare voters, so such a set contains a relay.
func (g *Group) pathCut(limit int) (cut []string) {
	var servers []string
	for _, r := range g.Voters() {
		if r.Detour != nil {
			servers = append(servers, r.Detour.Via...)
		}
	}
	if len(servers) == 0 {
		return nil
	}
	servers = append(servers, g.servers(func(s State) bool { return s == Healthy })...)
	slices.Sort(servers)
	var search func(down, rest []string, more int) []string
	search = func(down, rest []string, more int) (found []string) {
		if more == 0 && !g.survives(down) {
			return down
		}
		for i := 0; more > 0 && i < len(rest) && found == nil; i++ {
			found = search(append(slices.Clip(down), rest[i]), rest[i+1:], more-1)
		}
		return found
	}
	servers = slices.Compact(servers)
	for size := 1; size <= limit && cut == nil; size++ {
		cut = search(nil, servers, size)
	}
	return cut
}
