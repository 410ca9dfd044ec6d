package kernel

import (
	"net"
	"net/netip"
	"reflect"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// A container on several networks has one default route, but its engine may publish a port on any of them. A reply
// through the wrong bridge looks forged, so each of its addresses gets a table with a default route of its own.
//
// The rules directly precede that of the main table, so those of a VPN in the container still apply. They
// match only the ports of servers, so the container's own connections always follow its default route.
const (
	specificPriority = 32764 // looks up the main table, without its default route
	sourcePriority   = 32765 // looks up the table of the source address
)

// standbyMetric keeps a default route into an internal network behind all others.
const standbyMetric = 7950

// An exit is the connection of a container to a bridge of the host.
type exit struct {
	addr, gateway netip.Addr
	link          int
	own, internal bool // the kind of its network
}

// An exitPlan corrects how the packets of a container leave for the outside.
type exitPlan struct {
	others       []netip.Addr // as in containernet.Attachment
	movesDefault bool
	repairs      []func() error // to call in the container's namespace
}

func (p exitPlan) apply() error {
	for _, repair := range p.repairs {
		if err := repair(); err != nil {
			return err
		}
	}
	return nil
}

func isDefault(r netlink.Route) bool { return vxlan.Prefix(r.Dst).Bits() <= 0 }

// findExits returns the addresses of the current namespace that are on a veth, in a subnet of the host.
func findExits(segments []containernet.Segment, hostAddrs, addrs []netlink.Addr) (exits []exit) {
	for _, a := range addrs {
		prefix := vxlan.Prefix(a.IPNet)
		i := slices.IndexFunc(hostAddrs, func(b netlink.Addr) bool { return vxlan.Prefix(b.IPNet).Masked() == prefix.Masked() })
		if i < 0 || prefix.Addr().IsLoopback() || slices.ContainsFunc(exits, func(e exit) bool { return e.link == a.LinkIndex }) {
			continue
		}
		if link, err := netlink.LinkByIndex(a.LinkIndex); err != nil || link.Type() != "veth" || link.Attrs().Flags&net.FlagUp == 0 {
			continue
		}
		e := exit{addr: prefix.Addr(), gateway: addrOf(hostAddrs[i].IP), link: a.LinkIndex}
		if at := slices.IndexFunc(segments, func(s containernet.Segment) bool { return s.Subnet.Contains(e.addr) }); at >= 0 {
			e.own, e.internal = true, segments[at].Internal
		}
		exits = append(exits, e)
	}
	return exits
}

// planExits examines the current namespace, which has the addresses addrs.
func planExits(containers []containernet.Container, segments []containernet.Segment, hostAddrs, addrs []netlink.Addr) (p exitPlan, err error) {
	exits := findExits(segments, hostAddrs, addrs)
	for _, e := range exits {
		if !e.own {
			p.others = append(p.others, e.addr)
		}
	}
	routes, err := listRoutes()
	if err != nil {
		return p, err
	}
	routes = slices.DeleteFunc(routes, func(r netlink.Route) bool { return !isDefault(r) })
	if len(exits) < 2 || !hasEngineDefault(exits, routes) {
		exits = nil
	}
	p.leaveInternal(exits, routes)
	rules, err := netlink.RuleList(unix.AF_INET)
	if unavailable(err) || err == nil && len(rules) > 0 && rules[0].Protocol == 0 { // before Linux 4.17, rules have neither protocols nor ports
		return p, nil
	}
	p.routeBySource(exits, serverPorts(containers, exits), routes, rules)
	return p, err
}

// hasEngineDefault reports whether the default routes are still those of the engine. A container that
// has deleted or replaced them, for example to use a VPN, must not get another way out.
func hasEngineDefault(exits []exit, defaults []netlink.Route) (found bool) {
	for _, r := range defaults {
		if r.Table != unix.RT_TABLE_MAIN {
			continue
		}
		if found = slices.ContainsFunc(exits, func(e exit) bool { return e.gateway == addrOf(r.Gw) }); !found {
			break
		}
	}
	return found
}

// leaveInternal overrides a default route that leads into an internal network, if the container has another.
func (p *exitPlan) leaveInternal(exits []exit, defaults []netlink.Route) {
	first := slices.IndexFunc(defaults, func(r netlink.Route) bool { return r.Table == unix.RT_TABLE_MAIN })
	open := slices.IndexFunc(exits, func(e exit) bool { return e.own && !e.internal })
	if open < 0 {
		open = slices.IndexFunc(exits, func(e exit) bool { return !e.internal })
	}
	if first < 0 || open < 0 || !slices.ContainsFunc(exits, func(e exit) bool { return e.internal && e.link == defaults[first].LinkIndex }) {
		return
	}
	p.movesDefault = true
	p.repairs = append(p.repairs, func() error { // the engine does not restore its route if the container leaves the other network
		return netlink.RouteReplace(&netlink.Route{LinkIndex: defaults[first].LinkIndex, Gw: defaults[first].Gw, Priority: standbyMetric})
	}, func() error {
		return netlink.RouteReplace(&netlink.Route{LinkIndex: exits[open].link, Gw: exits[open].gateway.AsSlice()})
	})
}

// firstEphemeralPort is the default of Linux.
const firstEphemeralPort = 32768

// serverPorts returns the ports below the ephemeral ones, and the span of those above that the container publishes.
func serverPorts(containers []containernet.Container, exits []exit) []netlink.RulePortRange {
	var high []uint16
	for _, c := range containers {
		if slices.ContainsFunc(exits, func(e exit) bool { return e.addr == c.Addr }) {
			high = slices.DeleteFunc(slices.Clone(c.Ports), func(port uint16) bool { return port < firstEphemeralPort || port == 0xffff }) // a rule cannot have the last port
		}
	}
	ranges := []netlink.RulePortRange{{Start: 1, End: firstEphemeralPort - 1}}
	if len(high) > 0 {
		ranges = append(ranges, netlink.RulePortRange{Start: slices.Min(high), End: slices.Max(high)})
	}
	return ranges
}

func (p *exitPlan) routeBySource(exits []exit, ports []netlink.RulePortRange, defaults []netlink.Route, have []netlink.Rule) {
	specific := netlink.NewRule()
	specific.Priority, specific.Table, specific.SuppressPrefixlen = specificPriority, unix.RT_TABLE_MAIN, 0
	var want []netlink.Rule
	if len(exits) > 0 {
		want = append(want, *specific)
	}
	for _, e := range exits {
		r := netlink.NewRule()
		r.Priority, r.Table, r.Src = sourcePriority, firstTable+e.link, vxlan.IPNet(netip.PrefixFrom(e.addr, 32))
		for _, span := range ports {
			r.Sport = &span
			want = append(want, *r)
		}
		if !slices.ContainsFunc(defaults, func(d netlink.Route) bool { return d.Table == r.Table }) {
			p.repairs = append(p.repairs, func() error {
				return netlink.RouteReplace(&netlink.Route{Table: r.Table, LinkIndex: e.link, Gw: e.gateway.AsSlice()})
			})
		}
	}
	contains := func(rules []netlink.Rule, a netlink.Rule) bool {
		return slices.ContainsFunc(rules, func(b netlink.Rule) bool {
			return a.Priority == b.Priority && a.Table == b.Table && a.Src.String() == b.Src.String() && reflect.DeepEqual(a.Sport, b.Sport)
		})
	}
	for _, r := range want {
		r.Protocol = unix.RTPROT_KERNEL
		if !contains(have, r) {
			p.repairs = append(p.repairs, func() error { return netlink.RuleAdd(&r) })
		}
	}
	for _, r := range have {
		if (r.Priority == sourcePriority || r.Priority == specificPriority) && r.Protocol == unix.RTPROT_KERNEL && !contains(want, r) { // of a network that it has left
			p.repairs = append(p.repairs, func() error { return netlink.RuleDel(&r) })
		}
	}
}
