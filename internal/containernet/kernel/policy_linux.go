package kernel

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

// The priorities of the routing rules. They precede those of Tailscale, OpenVPN and most manuals.
const (
	genuinePriority   = 71 + iota // packets with a genuine source skip the next priority
	forgedPriority                // drops the other packets of named networks
	publishedPriority             // lets packets with publishedMark pass
	networkPriority               // drops the packets for other networks
	rangePriority                 // keeps a VPN's rule from taking the packets for containers
)

const (
	// firstTable is the routing table of the first slot. Such a table has no devices: it drops the
	// packets for other networks, and throws the others back to the rules.
	firstTable = 79500
	// publishedMark is the bit of the packet mark that markPublished sets.
	publishedMark = 0x80
)

// A rule is a routing rule. Without a target or a table, it drops packets.
type rule struct {
	priority      int
	from, to      netip.Prefix
	device        string // on which the packet has arrived
	mark          uint32
	target, table int
}

// A route is one without a device.
type route struct {
	table, kind int
	to          netip.Prefix
}

// A policy holds the routing rules of a host, and the routes that they use. Neither needs the
// devices to exist, and neither is affected by a reload of the firewall.
type policy struct {
	rules  []rule
	routes []route
}

// guardedRanges returns the addresses whose packets may leave only through the network's devices.
// It omits the parts of the shared range for which another program has a more specific route, in
// any table: the host may have moved into a LAN that overlaps the range, or may run k3s.
func guardedRanges(h containernet.Host) (guarded []netip.Prefix, err error) {
	if h.WireGuard == nil && !h.Block().IsValid() { // there is neither encryption nor isolation to protect
		return nil, nil
	}
	routes, err := netlink.RouteListFiltered(unix.AF_INET, &netlink.Route{}, netlink.RT_FILTER_TABLE) // all tables
	if errors.Is(err, netlink.ErrDumpInterrupted) {                                                   // the next repair sees the change
		err = nil
	}
	links, linksErr := listLinks()
	foreignDevice := map[int]bool{0: true} // a route with several next hops has no device
	for _, link := range links {
		foreignDevice[link.Attrs().Index] = !isOwnDevice(link.Attrs().Name)
	}
	var foreign []netip.Prefix
	for _, r := range routes {
		if dst := vxlan.Prefix(r.Dst); r.Type == unix.RTN_UNICAST && foreignDevice[r.LinkIndex] && dst.Bits() > h.Network.Range.Bits() {
			foreign = append(foreign, dst)
		}
	}
	return append(subtract(h.Network.Range, foreign), rangesOf(h)[1:]...), errors.Join(err, linksErr)
}

func isOwnDevice(name string) bool {
	return strings.HasPrefix(name, tunnelPrefix) || name == containernet.BridgeName || namedBridge.MatchString(name)
}

// subtract returns the fewest prefixes that cover the addresses of p outside the holes.
func subtract(p netip.Prefix, holes []netip.Prefix) []netip.Prefix {
	holes = slices.DeleteFunc(slices.Clone(holes), func(hole netip.Prefix) bool { return !hole.Overlaps(p) })
	if len(holes) == 0 {
		return []netip.Prefix{p}
	} else if slices.ContainsFunc(holes, func(hole netip.Prefix) bool { return hole.Bits() <= p.Bits() }) {
		return nil
	}
	upper := p.Addr().As4()
	upper[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
	return append(subtract(netip.PrefixFrom(p.Addr(), p.Bits()+1), holes), subtract(netip.PrefixFrom(netip.AddrFrom4(upper), p.Bits()+1), holes)...)
}

func policyFor(h containernet.Host, guarded []netip.Prefix) (p policy) {
	for _, r := range rangesOf(h) {
		// Even without a tunnel, no packet for another host may leave through the default gateway.
		p.routes = append(p.routes, route{unix.RT_TABLE_MAIN, unix.RTN_UNREACHABLE, r})
	}
	for _, r := range guarded {
		p.rules = append(p.rules, rule{priority: rangePriority, to: r, table: unix.RT_TABLE_MAIN})
	}
	named := h.Named.Range
	if !named.IsValid() {
		return p
	}
	for _, device := range []string{"lo", containernet.WireGuardName, containernet.TunnelName} {
		p.rules = append(p.rules, rule{priority: genuinePriority, from: named, device: device, target: publishedPriority})
	}
	p.rules = append(p.rules,
		rule{priority: forgedPriority, from: named},
		rule{priority: publishedPriority, to: h.Subnet, mark: publishedMark, table: unix.RT_TABLE_MAIN},
		rule{priority: publishedPriority, to: h.Block(), mark: publishedMark, table: unix.RT_TABLE_MAIN},
		rule{priority: networkPriority, to: named, device: containernet.BridgeName})
	for _, s := range h.NamedSegments() {
		table := firstTable + s.Slot
		p.rules = append(p.rules,
			rule{priority: genuinePriority, from: s.Subnet, device: s.Bridge, target: publishedPriority},
			rule{priority: forgedPriority, device: s.Bridge},
			rule{priority: networkPriority, device: s.Bridge, table: table})
		p.routes = append(p.routes, route{table, unix.RTN_BLACKHOLE, named}, route{table, unix.RTN_BLACKHOLE, h.Network.Range}, route{table, unix.RTN_THROW, s.Subnet})
		for _, peer := range s.Peers { // the gateway there is the other host itself
			p.routes = append(p.routes, route{table, unix.RTN_BLACKHOLE, netip.PrefixFrom(peer.Addr().Next(), 32)}, route{table, unix.RTN_THROW, peer})
		}
	}
	return p
}

func configurePolicy(h containernet.Host, guarded []netip.Prefix) (changed bool, err error) {
	changed, err = policyFor(h, guarded).install()
	if !h.Named.Range.IsValid() {
		return changed, err
	}
	// The reverse path filter applies a network's table to the packets that arrive for it, by
	// routing an imaginary reply. On a bridge, that reply must keep publishedMark.
	errs := []error{err, enableSysctl(containernet.WireGuardName, "rp_filter", "2"), enableSysctl(containernet.TunnelName, "rp_filter", "2")}
	for _, s := range h.Segments() {
		errs = append(errs, enableSysctl(s.Bridge, "src_valid_mark", "1"))
	}
	return changed, errors.Join(errs...)
}

// enableSysctl changes a setting of a device if the device exists, and the setting is 0.
func enableSysctl(device, name, value string) error {
	path := filepath.Join("/proc/sys/net/ipv4/conf", device, name)
	text, err := os.ReadFile(path)
	if bytes.HasPrefix(text, []byte("0")) {
		err = os.WriteFile(path, []byte(value), 0)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// install makes p the host's policy. The order of its steps lets no packet pass that both the old
// and the new policy would drop.
func (p policy) install() (changed bool, err error) {
	have, err := readPolicy(p.rules)
	if err != nil {
		return false, err
	}
	var errs []error
	apply := func(err error) { changed, errs = true, append(errs, err) }
	for _, r := range without(p.routes, have.routes) {
		apply(netlink.RouteReplace(r.netlink()))
	}
	// The rules that drop forged packets come last, so that they find the exceptions in place.
	missing := without(p.rules, have.rules)
	slices.SortStableFunc(missing, func(a, b rule) int { return cmp.Compare(b.installOrder(), a.installOrder()) })
	for _, r := range missing {
		apply(netlink.RuleAdd(r.netlink()))
	}
	obsolete := without(have.rules, p.rules)
	slices.SortStableFunc(obsolete, func(a, b rule) int { return cmp.Compare(a.installOrder(), b.installOrder()) })
	for _, r := range obsolete {
		apply(netlink.RuleDel(r.netlink()))
	}
	for _, r := range without(have.routes, p.routes) {
		// A route of another kind may have replaced it.
		if err := netlink.RouteDel(r.netlink()); !errors.Is(err, unix.ESRCH) {
			apply(err)
		}
		if tunnel, err := netlink.LinkByName(containernet.WireGuardName); err == nil && r.kind == unix.RTN_UNREACHABLE {
			_ = netlink.RouteDel(tunnelRoute(tunnel, r.to)) // fails if routeToTunnel has not added it
		}
	}
	return changed, errors.Join(errs...)
}

// installOrder is higher for the rules that must exist first.
func (r rule) installOrder() int {
	if r.priority == forgedPriority {
		return 0
	}
	return r.priority
}

// without returns the elements of a that are not in b.
func without[T comparable](a, b []T) []T {
	set := make(map[T]bool, len(b))
	for _, x := range b {
		set[x] = true
	}
	return slices.DeleteFunc(slices.Clone(a), func(x T) bool { return set[x] })
}

func readPolicy(wanted []rule) (p policy, err error) {
	rules, err := netlink.RuleList(unix.AF_INET)
	if err != nil && !errors.Is(err, unix.EOPNOTSUPP) && !errors.Is(err, unix.EAFNOSUPPORT) { // VXLAN works on a kernel without rules
		return p, fmt.Errorf("list routing rules: %w", err)
	}
	prefix := func(n *net.IPNet) (p netip.Prefix) {
		if n != nil {
			p = vxlan.Prefix(n)
		}
		return p
	}
	for _, r := range rules {
		found := rule{r.Priority, prefix(r.Src), prefix(r.Dst), r.IifName, r.Mark, max(r.Goto, 0), r.Table}
		own := r.Protocol == unix.RTPROT_KERNEL || slices.Contains(wanted, found) // Linux stores the protocol only since 4.17
		if own && r.Priority >= genuinePriority && r.Priority <= rangePriority {
			p.rules = append(p.rules, found)
		}
	}
	routes, err := netlink.RouteListFiltered(unix.AF_INET, &netlink.Route{}, netlink.RT_FILTER_TABLE) // all tables
	if err != nil {
		return p, fmt.Errorf("list routes: %w", err)
	}
	for _, r := range routes {
		ofSlot := r.Table >= firstTable && r.Table < firstTable+containernet.MaxNamed
		if r.Priority == unreachableMetric && (ofSlot || r.Table == unix.RT_TABLE_MAIN && r.Type == unix.RTN_UNREACHABLE) {
			p.routes = append(p.routes, route{r.Table, r.Type, prefix(r.Dst)})
		}
	}
	return p, nil
}

// netlink labels the rule as the kernel's own, because systemd-networkd deletes all others when it starts.
func (r rule) netlink() *netlink.Rule {
	n := netlink.NewRule()
	n.Family, n.Protocol, n.Priority, n.IifName, n.Table = unix.AF_INET, unix.RTPROT_KERNEL, r.priority, r.device, r.table
	if r.from.IsValid() {
		n.Src = vxlan.IPNet(r.from)
	}
	if r.to.IsValid() {
		n.Dst = vxlan.IPNet(r.to)
	}
	if r.mark != 0 {
		n.Mark, n.Mask = r.mark, &r.mark
	}
	if r.target != 0 {
		n.Goto = r.target
	} else if r.table == 0 {
		n.Type = unix.FR_ACT_BLACKHOLE
	}
	return n
}

func (r route) netlink() *netlink.Route {
	n := &netlink.Route{Table: r.table, Type: r.kind, Dst: vxlan.IPNet(r.to), Priority: unreachableMetric}
	if r.table != unix.RT_TABLE_MAIN { // as for rules; older versions have added the route in the main table
		n.Protocol = unix.RTPROT_KERNEL
	}
	return n
}

func tunnelRoute(tunnel netlink.Link, to netip.Prefix) *netlink.Route {
	return &netlink.Route{Dst: vxlan.IPNet(to), LinkIndex: tunnel.Attrs().Index, Scope: netlink.SCOPE_LINK}
}

// routeToTunnel routes the ranges to the WireGuard device, if h has one that is up.
func routeToTunnel(h containernet.Host) (changed bool, err error) {
	tunnel, err := netlink.LinkByName(containernet.WireGuardName)
	if h.WireGuard == nil || err != nil || tunnel.Attrs().Flags&net.FlagUp == 0 { // Configure reports a missing device
		return false, nil
	}
	for _, r := range rangesOf(h) {
		route := tunnelRoute(tunnel, r)
		routes, err := netlink.RouteListFiltered(unix.AF_INET, route, netlink.RT_FILTER_DST|netlink.RT_FILTER_OIF)
		if err == nil && len(routes) == 0 {
			changed, err = true, netlink.RouteReplace(route)
		}
		if err != nil {
			return changed, err
		}
	}
	return changed, nil
}
