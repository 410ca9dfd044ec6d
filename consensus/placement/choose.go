package placement

import (
	"cmp"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// Choose returns the n servers that should hold the replicas of a keyspace, best first,
// or all eligible servers if there are fewer. Draining servers are not eligible.
//
// Replicas are spread evenly over zones: no zone gets a second replica while another
// has none, and so on. Ties are broken by rendezvous hashing of the keyspace and server
// names.
//
// The result does not depend on the order of servers, and it is stable. When a server
// leaves, the other chosen servers stay chosen. When a server joins, it displaces at
// most one. This holds despite zones, because servers are ordered by (rank within the
// zone, hash). Removing a server from zone Z moves those behind it in Z up by one rank.
// At most one of them overtakes any given server of another zone, and that server has
// itself moved up by one if the removed server was ahead of it.
func Choose(keyspace string, servers []Server, n int) []Server {
	return choose(keyspace, servers, n, nil, nil)
}

// choose is like Choose, but picks additional servers for an existing group. The map
// zones counts the group's remaining replicas per zone. The servers in the list avoid
// are chosen last.
func choose(keyspace string, servers []Server, n int, zones map[string]int, avoid []string) []Server {
	ranked := make([]candidate, 0, len(servers))
	for _, s := range servers {
		if !s.Draining {
			ranked = append(ranked, candidate{s, rank(keyspace, s.Name), slices.Contains(avoid, s.Name)})
		}
	}
	coldsort.SortFunc(ranked, candidate.compare)
	taken := make(map[string]int, len(zones)+n)
	maps.Copy(taken, zones)
	chosen := make([]Server, 0, min(n, len(ranked)))
	for len(chosen) < n && len(ranked) > 0 {
		best := 0
		for i, c := range ranked {
			b := ranked[best]
			if c.avoided == b.avoided && taken[c.Zone] < taken[b.Zone] {
				best = i
			}
		}
		s := ranked[best].Server
		taken[s.Zone]++
		chosen = append(chosen, s)
		ranked = slices.Delete(ranked, best, best+1)
	}
	return chosen
}

// A candidate is an eligible server with its rendezvous hash.
type candidate struct {
	Server
	rank    uint64
	avoided bool
}

// compare orders candidates without regard to zones, best first.
func (c candidate) compare(o candidate) int {
	if c.avoided != o.avoided {
		if o.avoided {
			return -1
		}
		return 1
	}
	return cmp.Or(cmp.Compare(o.rank, c.rank), cmp.Compare(c.Name, o.Name))
}

// rank returns the rendezvous hash of a keyspace and a server. It leaves out the disk
// ID, so a server that lost its disk is chosen for the same keyspaces. The zero byte is
// an unambiguous separator, because names never contain it.
func rank(keyspace, server string) uint64 {
	return xxhash.Sum64String(keyspace + "\x00" + server)
}
