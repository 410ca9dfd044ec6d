package kernel

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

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
		apply(netlink.RouteReplace(r.netlink(p.linkFor(r.table))))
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
		if err := netlink.RouteDel(r.netlink(0)); !errors.Is(err, unix.ESRCH) {
			apply(err)
		}
		if r.kind == unix.RTN_UNREACHABLE && hasRangeRoute(p.wireGuard, r.to) { // version 0.5 routed the whole second range
			apply(netlink.RouteDel(rangeRoute(p.wireGuard, r.to)))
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
		found := rule{r.Priority, prefix(r.Src), prefix(r.Dst), r.IifName, r.Mark, max(r.Goto, 0), r.Table, r.Mark == 0 && r.Mask != nil && *r.Mask == publishedMark}
		own := r.Protocol == unix.RTPROT_KERNEL || slices.Contains(wanted, found) // Linux stores the protocol only since 4.17
		if own && r.Priority >= genuinePriority && r.Priority <= rangePriority {
			p.rules = append(p.rules, found)
		}
	}
	routes, err := listRoutes()
	if err != nil {
		return p, err
	}
	wireGuard := indexIfUp(containernet.WireGuardName)
	for _, r := range routes {
		if isOwnBarrier(r) || r.Priority == tunnelMetric && (isOwnTable(r.Table) || wireGuard != 0 && r.LinkIndex == wireGuard) {
			p.routes = append(p.routes, route{r.Table, r.Type, prefix(r.Dst)})
		}
	}
	return p, nil
}

func isOwnTable(table int) bool { return table >= firstTable && table <= unallocatedTable }

// isOwnBarrier reports whether r is one of a policy's routes without a device.
func isOwnBarrier(r netlink.Route) bool {
	return r.Priority == unreachableMetric && (isOwnTable(r.Table) || r.Table == unix.RT_TABLE_MAIN && r.Type == unix.RTN_UNREACHABLE)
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
	if r.mark != 0 || r.unmarked {
		n.Mark, n.Mask = r.mark, new(cmp.Or(r.mark, publishedMark))
	}
	if r.target != 0 {
		n.Goto = r.target
	} else if r.table == 0 {
		n.Type = unix.FR_ACT_BLACKHOLE
	}
	return n
}

func (r route) netlink(link int) *netlink.Route {
	n := &netlink.Route{Table: r.table, Type: r.kind, Dst: vxlan.IPNet(r.to), Priority: unreachableMetric}
	if r.kind == unix.RTN_UNICAST {
		n.LinkIndex, n.Scope, n.Priority = link, netlink.SCOPE_LINK, tunnelMetric
	}
	if r.table != unix.RT_TABLE_MAIN { // as for rules; older versions have added the route in the main table
		n.Protocol = unix.RTPROT_KERNEL
	}
	return n
}

func rangeRoute(link int, to netip.Prefix) *netlink.Route {
	return &netlink.Route{Dst: vxlan.IPNet(to), LinkIndex: link, Scope: netlink.SCOPE_LINK}
}

func hasRangeRoute(link int, to netip.Prefix) bool {
	routes, _ := netlink.RouteListFiltered(unix.AF_INET, rangeRoute(link, to), netlink.RT_FILTER_DST|netlink.RT_FILTER_OIF) // readPolicy reports an error
	return link != 0 && slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Priority == 0 })
}

// routeToTunnel routes the shared range to the WireGuard device, if h has one that is up.
func routeToTunnel(h containernet.Host) (changed bool, err error) {
	link := indexIfUp(containernet.WireGuardName)
	if h.WireGuard == nil || link == 0 || hasRangeRoute(link, h.Network.Range) {
		return false, nil
	}
	return true, netlink.RouteReplace(rangeRoute(link, h.Network.Range))
}
