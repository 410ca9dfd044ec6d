package kernel

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// displacedTable is a routing table in a container that no rule looks up. It records the engine's default route
// after leaveInternal has replaced it. The metric is the index of the link that has the replacement.
const displacedTable = firstTable

// movedMetric is the metric of a default route that stands in for one with the metric 0. Docker adds its route
// again whenever it prefers another network, and fails to start the container if that metric is taken.
const movedMetric = 7949

// An exit is the connection of a container to a bridge of the host.
type exit struct {
	addr, gateway netip.Addr
	subnet        netip.Prefix
	link          int
	own           bool // its network is one of meshkv's
	named         bool // its network is one of meshkv's, but not the shared one
	internal      bool // its network, of meshkv or of the engine, does not lead to the outside
}

func (e exit) carries(r netlink.Route) bool { return e.gateway == addrOf(r.Gw) }

// An exitPlan corrects how the packets of a container leave for the outside.
type exitPlan struct {
	others       []netip.Addr   // as in containernet.Attachment
	hairpinErr   error          // as in containernet.Attachment
	movesDefault bool           // the container needs another plan after this one
	repairs      []func() error // to call in the container's namespace
}

func (p *exitPlan) add(repair func() error) { p.repairs = append(p.repairs, repair) }

func (p *exitPlan) apply() error {
	for _, repair := range p.repairs {
		if err := repair(); err != nil {
			return err
		}
	}
	return nil
}

func isDefault(r netlink.Route) bool { return vxlan.Prefix(r.Dst).Bits() <= 0 }

func defaultsIn(table int, routes []netlink.Route) []netlink.Route {
	return slices.DeleteFunc(slices.Clone(routes), func(r netlink.Route) bool { return r.Table != table || !isDefault(r) })
}

// findExits returns the addresses of the current namespace that are on a veth, in a subnet of the host.
func findExits(h containernet.Host, segments []containernet.Segment, hostAddrs, addrs []netlink.Addr) (exits []exit) {
	for _, a := range addrs {
		prefix := vxlan.Prefix(a.IPNet)
		i := slices.IndexFunc(hostAddrs, func(b netlink.Addr) bool { return vxlan.Prefix(b.IPNet).Masked() == prefix.Masked() })
		if i < 0 || prefix.Addr().IsLoopback() || slices.ContainsFunc(exits, func(e exit) bool { return e.link == a.LinkIndex }) {
			continue
		}
		if link, err := netlink.LinkByIndex(a.LinkIndex); err != nil || link.Type() != "veth" || link.Attrs().Flags&net.FlagUp == 0 {
			continue
		}
		e := exit{addr: prefix.Addr(), gateway: addrOf(hostAddrs[i].IP), subnet: prefix.Masked(), link: a.LinkIndex, internal: !h.LeadsOutside(prefix.Addr())}
		if at := slices.IndexFunc(segments, func(s containernet.Segment) bool { return s.Subnet.Contains(e.addr) }); at >= 0 {
			e.own, e.named, e.internal = true, !segments[at].Shared(), segments[at].Internal
		}
		exits = append(exits, e)
	}
	return exits
}

// planExits examines the current namespace.
func planExits(exits []exit, published publishedPorts) (p exitPlan, err error) {
	for _, e := range exits {
		if !e.own {
			p.others = append(p.others, e.addr)
		}
	}
	routes, err := listRoutes()
	if err != nil {
		return p, err
	}
	defaults := defaultsIn(unix.RT_TABLE_MAIN, routes)
	if len(exits) < 2 || !hasEngineDefault(exits, defaults) {
		exits = nil
	}
	p.restoreDisplaced(defaultsIn(displacedTable, routes), defaults)
	p.leaveInternal(exits, defaults)
	if !p.movesDefault {
		p.dropSuperseded(defaults)
	}
	if len(exits) > 0 && !p.movesDefault {
		p.rankDefaults(defaults)
	}
	if !p.movesDefault {
		err = p.routeBySource(exits, published, routes)
	}
	return p, err
}

// hasEngineDefault reports whether the default routes are still those of the engine. A container that
// has deleted or replaced them, for example to use a VPN, must not get another way out.
func hasEngineDefault(exits []exit, defaults []netlink.Route) bool {
	for _, r := range defaults {
		if !slices.ContainsFunc(exits, func(e exit) bool { return e.carries(r) }) {
			return false
		}
	}
	return len(defaults) > 0
}

// leaveInternal replaces the default routes into meshkv's internal networks, if the container has an ordinary network.
func (p *exitPlan) leaveInternal(exits []exit, defaults []netlink.Route) {
	open := slices.IndexFunc(exits, func(e exit) bool { return e.own && !e.internal })
	if open < 0 {
		open = slices.IndexFunc(exits, func(e exit) bool { return !e.internal })
	}
	for _, r := range defaults {
		if open >= 0 && slices.ContainsFunc(exits, func(e exit) bool { return e.own && e.internal && e.carries(r) }) {
			p.movesDefault = true
			p.add(func() error { return moveDefault(r, exits[open]) })
		}
	}
}

// dropSuperseded deletes a moved route once the engine or the container has added a default route that takes precedence.
func (p *exitPlan) dropSuperseded(defaults []netlink.Route) {
	for i, r := range defaults { // they are sorted
		if i > 0 && r.Priority == movedMetric {
			p.movesDefault = true
			p.add(func() error { return netlink.RouteDel(&r) })
		}
	}
}

// rankDefaults leaves only the default route that is in use with the lowest metric. podman gives all of them the same
// one. Linux then switches between them as ARP entries age, and the host drops the packets of open connections as forged.
func (p *exitPlan) rankDefaults(defaults []netlink.Route) {
	tied := slices.DeleteFunc(slices.Clone(defaults), func(r netlink.Route) bool { return r.Priority != defaults[0].Priority }) // they are sorted
	if len(tied) < 2 {
		return
	}
	var keep int
	if used, err := netlink.RouteGet(anyOutsideAddr); err == nil && len(used) > 0 { // fails if a VPN's rule rejects the address
		keep = max(0, slices.IndexFunc(tied, func(r netlink.Route) bool { return r.LinkIndex == used[0].LinkIndex }))
	}
	for _, r := range slices.Delete(tied, keep, keep+1) {
		demoted := r
		demoted.Priority += r.LinkIndex // which is unique
		p.movesDefault = true
		p.add(func() error { _, err := swapRoute(r, demoted); return err })
	}
}

// anyOutsideAddr is reserved for documentation, so only a default route matches it.
var anyOutsideAddr = net.IPv4(192, 0, 2, 1)

// swapRoute replaces a route, unless the container has changed it meanwhile. RouteReplace would undo that change.
func swapRoute(old, next netlink.Route) (swapped bool, err error) {
	err = netlink.RouteAppend(&next)
	added := err == nil
	if !added && !errors.Is(err, unix.EEXIST) { // podman adds a default route for each network
		return false, err
	}
	if err = netlink.RouteDel(&old); errors.Is(err, unix.ESRCH) && added {
		return false, netlink.RouteDel(&next)
	}
	return err == nil, err
}

func moveDefault(old netlink.Route, to exit) error {
	if swapped, err := swapRoute(old, netlink.Route{LinkIndex: to.link, Gw: to.gateway.AsSlice(), Priority: cmp.Or(old.Priority, movedMetric), Protocol: old.Protocol}); !swapped {
		return err
	}
	return netlink.RouteReplace(&netlink.Route{Table: displacedTable, LinkIndex: old.LinkIndex, Gw: old.Gw, Priority: to.link})
}

// restoreDisplaced undoes moveDefault once the container has left the network to which the route has moved. The
// engine believes that its own route is still in place. A route that the container has deleted stays deleted.
func (p *exitPlan) restoreDisplaced(displaced, defaults []netlink.Route) {
	for _, r := range displaced {
		if _, err := netlink.LinkByIndex(r.Priority); !errors.As(err, new(netlink.LinkNotFoundError)) {
			continue
		}
		if len(defaults) == 0 && !p.movesDefault {
			p.movesDefault = true
			p.add(func() error {
				return netlink.RouteAdd(&netlink.Route{LinkIndex: r.LinkIndex, Gw: r.Gw, Priority: movedMetric})
			})
		}
		p.add(func() error { return netlink.RouteDel(&r) })
	}
}
