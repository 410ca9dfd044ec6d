// Package vxlan computes and programs the tables of a VXLAN device that neither learns
// from packets nor floods them. [Desired] and [Diff] perform no I/O, and [Device] talks
// to the kernel over netlink. Both "meshkv net" and examples/overlay use this package.
package vxlan

import (
	"bytes"
	"cmp"
	"net/netip"
	"slices"
)

// Overhead is the number of bytes that VXLAN over IPv4 adds to a packet.
const Overhead = 50

// A Forward is an entry in the device's forwarding table. It sends frames for MAC to
// the tunnel endpoint VTEP.
type Forward struct {
	MAC  MAC
	VTEP netip.Addr
}

// Compare orders by MAC, then VTEP.
func (f Forward) Compare(g Forward) int {
	return cmp.Or(bytes.Compare(f.MAC[:], g.MAC[:]), f.VTEP.Compare(g.VTEP))
}

// A Neighbor is one entry of the device's neighbor table.
type Neighbor struct {
	IP  netip.Addr
	MAC MAC
}

// A Route sends packets for Subnet through the device to the neighbor Via.
type Route struct {
	Subnet netip.Prefix
	Via    netip.Addr
	MTU    int // 0 for that of the device
}

// Compare orders by subnet, then next hop.
func (r Route) Compare(s Route) int { return cmp.Or(r.Subnet.Compare(s.Subnet), r.Via.Compare(s.Via)) }

// Tables holds the actual or desired entries of a VXLAN device.
type Tables struct {
	// Forwards is a set rather than a map from MAC, because the kernel may have several
	// VTEPs for one MAC. Desired tables have only one.
	Forwards map[Forward]bool
	// Neighbors replaces ARP, which would need flooding.
	Neighbors map[netip.Addr]MAC
	// Routes is empty for a device that is a bridge port.
	Routes map[Route]bool
}

// NewTables returns empty tables.
func NewTables() Tables {
	return Tables{Forwards: map[Forward]bool{}, Neighbors: map[netip.Addr]MAC{}, Routes: map[Route]bool{}}
}

// A Target is an overlay address on some host.
type Target struct {
	Host   string     // name of the host
	VTEP   netip.Addr // underlay address of the host
	IP     netip.Addr
	MAC    MAC
	Subnet netip.Prefix // if valid, this subnet is routed via IP
	MTU    int          // of that route; 0 for that of the device
}

// Desired computes the tables with which the host named self reaches the targets.
//
// Earlier targets take precedence: Desired rejects a target whose IP is taken, or whose
// MAC belongs to another host. Targets on self take part in these conflicts but produce
// no entries, because they are reachable without the tunnel.
func Desired(self string, targets []Target) (t Tables, rejected []Target) {
	t = NewTables()
	usedIP := map[netip.Addr]bool{}
	hostOf := map[MAC]string{}
	for _, x := range targets {
		if host, taken := hostOf[x.MAC]; usedIP[x.IP] || taken && host != x.Host {
			rejected = append(rejected, x)
			continue
		}
		usedIP[x.IP], hostOf[x.MAC] = true, x.Host
		if x.Host == self {
			continue
		}
		t.Forwards[Forward{x.MAC, x.VTEP}] = true
		t.Neighbors[x.IP] = x.MAC
		if x.Subnet.IsValid() {
			t.Routes[Route{x.Subnet, x.IP, x.MTU}] = true
		}
	}
	return t, rejected
}

// Changes transform one state of the kernel's tables into another. Sets are applied
// before deletes, so that an address that moved is never unreachable in between.
type Changes struct {
	SetForward   []Forward // replaces the MAC's previous VTEP
	SetNeighbor  []Neighbor
	DropForward  []Forward // may already have been replaced by SetForward
	DropNeighbor []Neighbor
	SetRoute     []Route // replaces the subnet's previous route
	DropRoute    []Route // may already have been replaced by SetRoute
}

// Len returns the total number of changes.
func (c Changes) Len() int {
	return len(c.SetForward) + len(c.SetNeighbor) + len(c.SetRoute) + len(c.DropForward) + len(c.DropNeighbor) + len(c.DropRoute)
}

// Diff returns the changes that turn have into want, in a deterministic order.
func Diff(want, have Tables) Changes {
	c := Changes{
		SetForward: missing(want.Forwards, have.Forwards, Forward.Compare), DropForward: missing(have.Forwards, want.Forwards, Forward.Compare),
		SetRoute: missing(want.Routes, have.Routes, Route.Compare), DropRoute: missing(have.Routes, want.Routes, Route.Compare),
	}
	// Deleting a route without an MTU would also match the route that has replaced it.
	c.DropRoute = slices.DeleteFunc(c.DropRoute, func(r Route) bool {
		_, replaced := slices.BinarySearchFunc(c.SetRoute, r, Route.Compare)
		return replaced
	})
	for ip, mac := range want.Neighbors {
		if m, ok := have.Neighbors[ip]; !ok || m != mac {
			c.SetNeighbor = append(c.SetNeighbor, Neighbor{ip, mac})
		}
	}
	for ip, mac := range have.Neighbors {
		if _, ok := want.Neighbors[ip]; !ok {
			c.DropNeighbor = append(c.DropNeighbor, Neighbor{ip, mac})
		}
	}
	byIP := func(a, b Neighbor) int { return a.IP.Compare(b.IP) }
	slices.SortFunc(c.SetNeighbor, byIP)
	slices.SortFunc(c.DropNeighbor, byIP)
	return c
}

// missing returns the elements of a that are not in b, sorted.
func missing[T comparable](a, b map[T]bool, compare func(T, T) int) (only []T) {
	for x := range a {
		if !b[x] {
			only = append(only, x)
		}
	}
	slices.SortFunc(only, compare)
	return only
}
