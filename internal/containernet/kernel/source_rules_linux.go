package kernel

import (
	"fmt"
	"math"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// A container on several networks has one default route, but its engine may publish a port on any of them. A reply
// through the wrong bridge looks forged, so rules in the container send it through the network of its source address.
//
// The rules directly precede that of the main table, so those of a VPN in the container still apply. They
// match only the published ports and the resolver, so the container's own connections always follow its default route.
const (
	destinationPriority = 32763 // looks up the table of the source address, for destinations that have a specific route
	specificPriority    = 32764 // looks up the main table, without its default route unless the packet has outboundMark
	sourcePriority      = 32765 // looks up the table of the source address
)

// dynamicAddrSysctl lets a TCP socket that is still connecting choose a new source address if its own has no route.
const dynamicAddrSysctl = "/proc/sys/net/ipv4/ip_dynaddr"

// A sourceRule is a routing rule in a container. Without a table, it rejects packets.
type sourceRule struct {
	from  netip.Addr
	to    netip.Prefix // optional
	ports portRange    // the source ports; optional
	table int

	outbound bool // it matches only packets with outboundMark
	hairpin  bool // it matches only packets with hairpinMark
	unmarked bool // it matches only packets without any mark
}

// specificRule is the rule with specificPriority.
var specificRule = sourceRule{table: unix.RT_TABLE_MAIN}

func (r sourceRule) netlink() *netlink.Rule {
	n := netlink.NewRule()
	n.Family, n.Protocol, n.Table = unix.AF_INET, unix.RTPROT_KERNEL, r.table
	if r == specificRule {
		n.Priority, n.SuppressPrefixlen = specificPriority, 0
		return n
	}
	n.Priority, n.Src = sourcePriority, vxlan.IPNet(netip.PrefixFrom(r.from, 32))
	if r.outbound {
		n.Priority, n.Mark = specificPriority, outboundMark
	}
	if r.hairpin {
		n.Mark = hairpinMark
	}
	if r.unmarked {
		n.Mask = new(uint32(math.MaxUint32))
	}
	if r.to.IsValid() {
		n.Priority, n.Dst = destinationPriority, vxlan.IPNet(r.to)
	}
	if r.ports != (portRange{}) {
		n.IPProto, n.Sport = r.ports.protocol, netlink.NewRulePortRange(r.ports.first, r.ports.last)
	}
	if r.table == 0 {
		n.Type = unix.FR_ACT_UNREACHABLE
	}
	return n
}

// listSourceRules returns the rules that routeBySource has added to the current namespace.
func listSourceRules() (own []sourceRule, supported bool, err error) {
	rules, err := netlink.RuleList(unix.AF_INET)
	if unavailable(err) || err == nil && len(rules) > 0 && rules[0].Protocol == 0 { // before Linux 4.17, rules have neither protocols nor ports
		return nil, false, nil
	}
	for _, r := range rules {
		switch {
		case r.Protocol != unix.RTPROT_KERNEL:
		case r.Priority == specificPriority && r.Src != nil:
			own = append(own, sourceRule{from: addrOf(r.Src.IP), table: r.Table, outbound: true})
		case r.Priority == specificPriority:
			own = append(own, specificRule)
		case r.Src != nil && (r.Priority == destinationPriority && r.Dst != nil || r.Priority == sourcePriority && r.Sport != nil):
			found := sourceRule{from: addrOf(r.Src.IP), table: r.Table, hairpin: r.Mark == hairpinMark, unmarked: r.Mask != nil && r.Mark == 0}
			if r.Dst != nil {
				found.to = vxlan.Prefix(r.Dst)
			}
			if r.Sport != nil {
				found.ports = portRange{r.IPProto, r.Sport.Start, r.Sport.End}
			}
			own = append(own, found)
		}
	}
	return own, true, err
}

// routeBySource plans the rules for the exits, and deletes all other rules.
func (p *exitPlan) routeBySource(exits []exit, published publishedPorts, routes []netlink.Route) error {
	have, supported, err := listSourceRules()
	if err != nil || !supported {
		return err
	}
	var want []sourceRule
	for _, e := range exits {
		if len(defaultsIn(e.table(), routes)) == 0 {
			p.add(func() error {
				return netlink.RouteReplace(&netlink.Route{Table: e.table(), LinkIndex: e.link, Gw: e.gateway.AsSlice()})
			})
		}
		// DNS clients such as nginx keep one socket, and with it one source address, while the routes change.
		want = append(want, sourceRule{from: e.addr, to: netip.PrefixFrom(containernet.DNSAddr, 32), table: e.table()})
		for _, other := range exits {
			if other != e { // a direct reply would bypass the host's address translation
				replies := replyRules(e, other.subnet, published, have)
				want = slices.Concat(want, replies, hairpinRules(e, other, replies))
			}
		}
		if e.carries(defaultsIn(unix.RT_TABLE_MAIN, routes)[0]) {
			continue
		}
		stalled, err := stalledRules(e, published[e.addr])
		if err != nil {
			return err
		}
		if len(without(stalled, have)) > 0 {
			p.add(func() error { return os.WriteFile(dynamicAddrSysctl, []byte("1"), 0) })
		}
		unbound := unboundReplyRules(e, published, have)
		if len(unbound) > 0 && e.own && e.internal {
			want = append(want, sourceRule{from: e.addr, table: unix.RT_TABLE_MAIN, outbound: true})
		}
		want = slices.Concat(want, replyRules(e, netip.Prefix{}, published, have), unbound, stalled)
	}
	if len(want) > 0 {
		want = slices.Insert(want, 0, specificRule)
	}
	have, haveOutbound, haveHairpin := splitRules(have)
	want, wantOutbound, wantHairpin := splitRules(want)
	p.replaceRules(have, want)
	p.replaceOutbound(haveOutbound, wantOutbound, published) // these two come last, because they need more kernel modules
	p.replaceHairpin(haveHairpin, wantHairpin)
	return nil
}

// splitRules separates the rules that depend on firewall rules in the container from the plain ones.
func splitRules(rules []sourceRule) (plain, outbound, hairpin []sourceRule) {
	for _, r := range rules {
		switch {
		case r.outbound:
			outbound = append(outbound, r)
		case r.hairpin:
			hairpin = append(hairpin, r)
		default:
			plain = append(plain, r)
		}
	}
	return plain, outbound, hairpin
}

func (p *exitPlan) replaceRules(have, want []sourceRule) {
	for _, r := range without(want, have) {
		p.add(func() error { return netlink.RuleAdd(r.netlink()) })
	}
	for _, r := range slices.Backward(without(have, want)) { // specificRule must outlast the others
		p.add(func() error { return netlink.RuleDel(r.netlink()) })
	}
}

// table returns the container's routing table whose default route leads through e.
func (e exit) table() int { return firstTable + e.link }

// replyRules returns the rules for the ports that are published on e, and the given clients; the zero prefix stands
// for the default route. While the ports are unknown, it keeps the current rules.
func replyRules(e exit, clients netip.Prefix, published publishedPorts, current []sourceRule) (rules []sourceRule) {
	ports, known := published[e.addr]
	if !known {
		return slices.DeleteFunc(slices.Clone(current), func(r sourceRule) bool {
			return r.from != e.addr || r.to != clients || r.table != e.table() || r.hairpin || r.ports == portRange{}
		})
	}
	for _, r := range portRanges(ports) {
		rules = append(rules, sourceRule{from: e.addr, to: clients, ports: r, table: e.table()})
	}
	return rules
}

// unboundReplyRules returns the rules for the UDP ports that are published only on e. A reply from a socket
// that listens on all addresses has no source address yet, and would take that of the default route.
func unboundReplyRules(e exit, published publishedPorts, current []sourceRule) (rules []sourceRule) {
	ports, known := published[e.addr]
	if !known {
		return slices.DeleteFunc(slices.Clone(current), func(r sourceRule) bool { return !r.from.IsUnspecified() || r.table != e.table() })
	}
	ports = slices.DeleteFunc(slices.Clone(ports), func(p containernet.Port) bool { return !isUDP(p) || published.elsewhere(e.addr, p) })
	for _, r := range portRanges(ports) {
		// WireGuard's own mark excludes outboundMark. It chooses the source address of its replies.
		rules = append(rules, sourceRule{from: netip.IPv4Unspecified(), ports: r, table: e.table(), unmarked: e.internal})
	}
	return rules
}

// stalledRules returns rules for the sockets that chose their source address while the default route still led into an
// internal network. The host drops their packets. Without a route, TCP instead repeats its SYN from the right address
// (see dynamicAddrSysctl), and UDP reports an error.
func stalledRules(e exit, published []containernet.Port) (rules []sourceRule, err error) {
	if !e.own || !e.internal {
		return nil, nil
	}
	var ports []containernet.Port
	for _, kind := range []struct {
		protocol string
		list     func(family uint8) ([]*netlink.Socket, error)
		state    uint8
	}{{"tcp", netlink.SocketDiagTCP, netlink.TCP_SYN_SENT}, {"udp", netlink.SocketDiagUDP, netlink.TCP_ESTABLISHED}} {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} { // an IPv6 socket can have an IPv4 peer
			sockets, err := dump(func() ([]*netlink.Socket, error) { return kind.list(family) })
			if err != nil && !unavailable(err) {
				return nil, fmt.Errorf("list sockets: %w", err)
			}
			for _, s := range sockets {
				if s.State == kind.state && addrOf(s.ID.Source) == e.addr && followsDefault(s) {
					ports = append(ports, containernet.Port{Protocol: kind.protocol, Number: s.ID.SourcePort})
				}
			}
		}
	}
	for _, r := range portRanges(without(ports, published)) {
		rules = append(rules, sourceRule{from: e.addr, ports: r})
	}
	return rules, nil
}

func followsDefault(s *netlink.Socket) bool {
	routes, err := netlink.RouteGetWithOptions(s.ID.Destination, &netlink.RouteGetOptions{FIBMatch: true})
	return err == nil && slices.ContainsFunc(routes, isDefault) // fails if there is no route
}
