package peers

import (
	"slices"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// A snapshot is the immutable result of one computation of the topology.
type snapshot struct {
	*layout                             // its neighborhood is also used for keyspaces that are not in the map below
	keyspaces map[string]neighborhood   // by keyspace name
	versions  map[string]holdersVersion // from which keyspaces was computed
}

// A neighborhood describes the topology of one set of nodes: its members, and which of them
// are this node's neighbors.
type neighborhood struct {
	members []string // sorted names of the live members, including this node
	links   overlay.Links
}

func newNeighborhood(self string, members []overlay.Member, zones *overlay.Zones) neighborhood {
	allVisible := func(string) bool { return true }
	n := neighborhood{links: zones.Links(self, allVisible)}
	for _, m := range members {
		n.members = append(n.members, m.Name)
	}
	slices.Sort(n.members)
	return n
}

// neighbors returns the peers to which the topology needs a link.
func (n neighborhood) neighbors() []string {
	return slices.Concat(n.links.Direct, n.links.Tree, n.links.Bridge, n.links.Reserve)
}

// role returns the role of the link to peer in the topology.
func (n neighborhood) role(peer string) gossip.Role {
	among := func(names []string) bool {
		_, found := slices.BinarySearch(names, peer)
		return found
	}
	switch {
	case n.links.Complete || among(n.links.Direct):
		return gossip.RoleDirect
	case among(n.links.Tree):
		return gossip.RoleTree
	case among(n.links.Bridge):
		return gossip.RoleBridge
	case among(n.links.Reserve):
		return gossip.RoleReserve
	}
	return gossip.RoleQuiet
}
