package overlay

import (
	"cmp"
	"slices"

	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// The kernel's tables and the logic that compares them are those of "meshkv net".
type (
	// A MAC is an Ethernet address.
	MAC = vxlan.MAC
	// A Forward sends frames for a MAC to a tunnel endpoint (VTEP).
	Forward = vxlan.Forward
	// A Neighbor maps an IP address to a MAC.
	Neighbor = vxlan.Neighbor
	// Tables holds the actual or desired entries of a VXLAN device.
	Tables = vxlan.Tables
	// Changes transform one state of the kernel's tables into another.
	Changes = vxlan.Changes
)

// DeriveMAC returns a stable MAC address for name, so that a reboot does not change it.
func DeriveMAC(name string) MAC { return vxlan.DeriveMAC(name) }

// NewTables returns empty tables.
func NewTables() Tables { return vxlan.NewTables() }

// Diff returns the changes that turn have into want, in a deterministic order.
func Diff(want, have Tables) Changes { return vxlan.Diff(want, have) }

// Refused counts the records that [Desired] ignored, by reason.
type Refused struct {
	NoNode   int `json:"no_node"`   // the endpoint's host is unknown or was itself refused
	Unowned  int `json:"unowned"`   // the host does not own the address under the record's token
	Fenced   int `json:"fenced"`    // a higher token has been seen for the address
	Outdated int `json:"outdated"`  // another record takes precedence for the IP or MAC
	OtherVNI int `json:"other_vni"` // the host belongs to another VXLAN network
}

// Records holds the decoded contents of the overlay's three keyspaces.
type Records struct {
	Nodes     []Node
	Endpoints []Endpoint
	Claims    []Claim
}

// Desired computes the kernel tables for the host named self from the store's records
// and the fences seen so far. The result does not depend on the order of the records.
//
// A host or endpoint counts only if its token matches the claim that covers its
// address. If several hosts use one MAC, the record with the highest token wins, and
// then the newest. Gateway addresses take precedence over endpoints. Records of self
// take part in these conflicts but produce no entries, because the local bridge reaches
// them.
func Desired(self string, vni int, r Records, fences Fences) (Tables, Refused) {
	var refused Refused
	claims := NewClaims(r.Claims)

	var targets []vxlan.Target
	known := map[string]Node{}
	for _, n := range slices.SortedFunc(slices.Values(r.Nodes), func(a, b Node) int { return cmp.Compare(a.Name, b.Name) }) {
		switch {
		case n.VNI != vni:
			refused.OtherVNI++
		case claims[n.Subnet] != n.lease():
			refused.Unowned++
		case fences.Refuse(n.lease(), n.Gateway()):
			refused.Fenced++
		default:
			known[n.Name] = n
			targets = append(targets, vxlan.Target{Host: n.Name, VTEP: n.VTEP, IP: n.Gateway(), MAC: n.MAC})
		}
	}
	_, rejected := vxlan.Desired(self, targets)
	for _, gateway := range rejected {
		delete(known, gateway.Host)
	}

	endpoints := slices.SortedFunc(slices.Values(r.Endpoints), func(a, b Endpoint) int {
		return cmp.Or(cmp.Compare(b.Token, a.Token), b.Modified.Compare(a.Modified), cmp.Compare(a.Key(), b.Key()))
	})
	for _, p := range endpoints {
		n, ok := known[p.Node]
		owner, claimed := claims.Owner(p.IP)
		switch {
		case !ok:
			refused.NoNode++
		case !claimed || owner.Node != p.Node || owner.Token != p.Token:
			refused.Unowned++
		case fences.Refuse(owner, p.IP):
			refused.Fenced++
		default:
			targets = append(targets, vxlan.Target{Host: n.Name, VTEP: n.VTEP, IP: p.IP, MAC: p.MAC})
		}
	}
	t, rejected := vxlan.Desired(self, targets)
	refused.Outdated = len(rejected)
	return t, refused
}
