package peers

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/overlay"
)

// A snapshot is the immutable result of one computation of the topology.
type snapshot struct {
	*layout                           // its neighborhood is also used for keyspaces that are not in the map below
	keyspaces map[string]neighborhood // by keyspace name
	view      *View                   // from which layout and keyspaces were computed
	// substitutes holds the links that replace unreliable neighbors, by keyspace name. The
	// key for the cluster's neighborhood is "".
	substitutes map[string]overlay.Links

	postponed   bool     // the node opens no links to its neighbors yet; see interim.go
	interim     []string // sorted; peers that act as neighbors until those have links
	pushesToAll bool     // all links act as those of neighbors
}

// A neighborhood describes the topology of one set of nodes: its members, and which of them
// are this node's neighbors.
type neighborhood struct {
	members []string // sorted names of the live members, including this node
	links   overlay.Links
	trees   *overlay.Trees // nil in a full mesh
	since   time.Time      // when the members last changed
	own     bool           // the links are those of a keyspace, not of the cluster
}

func newNeighborhood(self string, members []overlay.Member, zones *overlay.Zones) neighborhood {
	allVisible := func(string) bool { return true }
	n := neighborhood{links: zones.Links(self, allVisible), trees: zones.Trees(self), since: time.Now()}
	for _, m := range members {
		n.members = append(n.members, m.Name)
	}
	slices.Sort(n.members)
	return n
}

// maxBypassed limits the unreliable members that a node replaces in one topology. Without a
// limit, a node that reaches nobody would dial the whole cluster.
const maxBypassed = 32

// bypass returns the links that self would have if its unreliable neighbors were not
// members, and the neighbors that it has left out. A substitute that is unreliable too is
// replaced in turn. The list unreliable must be sorted, and zones must contain n's members.
//
// SWIM keeps a member alive whose TCP is blocked or hangs, so the member stays in the
// topology. If such members are all the gateways of a zone, or all the neighbors of a node,
// they would otherwise separate healthy nodes.
func (n neighborhood) bypass(self string, zones *overlay.Zones, unreliable []string) (substitutes overlay.Links, bypassed []string) {
	usable := func(name string) bool { return inSorted(n.members, name) && !slices.Contains(bypassed, name) }
	for links := n.links; ; links = substitutes {
		before := len(bypassed)
		for _, name := range neighbors(links) {
			if inSorted(unreliable, name) && len(bypassed) < maxBypassed {
				bypassed = append(bypassed, name)
			}
		}
		if len(bypassed) == before {
			return substitutes, bypassed
		}
		substitutes = zones.Links(self, usable)
		substitutes.Complete = false // the bypassed members are not neighbors
	}
}

func inSorted(names []string, name string) bool {
	_, found := slices.BinarySearch(names, name)
	return found
}

// neighbors returns the peers in all lists of links.
func neighbors(links overlay.Links) []string {
	return slices.Concat(links.Direct, links.Tree, links.Bridge, links.Reserve)
}

// roleOf returns the role of the link to peer.
func roleOf(links overlay.Links, peer string) gossip.Role {
	switch {
	case links.Complete || inSorted(links.Direct, peer):
		return gossip.RoleDirect
	case inSorted(links.Tree, peer):
		return gossip.RoleTree
	case inSorted(links.Bridge, peer):
		return gossip.RoleBridge
	case inSorted(links.Reserve, peer):
		return gossip.RoleReserve
	}
	return gossip.RoleQuiet
}
