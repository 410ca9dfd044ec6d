package peers

import (
	"slices"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// A snapshot is the immutable result of one computation of the topology.
type snapshot struct {
	cluster   table            // the topology of all live nodes; also used for keyspaces that are not in the map below
	keyspaces map[string]table // by keyspace name
}

// A table describes the topology of one set of nodes: its members, and which of them
// are this node's neighbors.
type table struct {
	members []string // sorted names of the live members, including this node
	links   overlay.Links
}

func newTable(self string, members []overlay.Member, zones *overlay.Zones) table {
	allVisible := func(string) bool { return true }
	t := table{links: zones.Links(self, allVisible)}
	for _, m := range members {
		t.members = append(t.members, m.Name)
	}
	slices.Sort(t.members)
	return t
}

// neighbors returns the peers to which the topology needs a link.
func (t table) neighbors() []string {
	return slices.Concat(t.links.Direct, t.links.Tree, t.links.Bridge, t.links.Reserve)
}

// role returns the role of the link to peer in the topology.
func (t table) role(peer string) gossip.Role {
	among := func(names []string) bool {
		_, found := slices.BinarySearch(names, peer)
		return found
	}
	switch {
	case t.links.Complete || among(t.links.Direct):
		return gossip.RoleDirect
	case among(t.links.Tree):
		return gossip.RoleTree
	case among(t.links.Bridge):
		return gossip.RoleBridge
	case among(t.links.Reserve):
		return gossip.RoleReserve
	}
	return gossip.RoleQuiet
}
