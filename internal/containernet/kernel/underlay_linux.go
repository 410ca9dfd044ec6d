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

func (linux) Underlay(nameOrAddr string, mapped bool) (containernet.Interface, error) {
	want, _ := netip.ParseAddr(nameOrAddr)
	if want.IsLoopback() {
		return containernet.Interface{}, fmt.Errorf("%v is not an address that other hosts can reach", want)
	}
	addrs, err := netlink.AddrList(nil, unix.AF_UNSPEC)
	if err != nil {
		return containernet.Interface{}, fmt.Errorf("list addresses: %w", err)
	}
	ip := func(a netlink.Addr) netip.Addr { return vxlan.Prefix(a.IPNet).Addr() }
	addrs = slices.DeleteFunc(addrs, func(a netlink.Addr) bool { return ip(a).IsLoopback() || ip(a).Is6() && ip(a).IsLinkLocalUnicast() })
	// IPv4 comes first, and then the IPv6 addresses that last.
	rank := func(a netlink.Addr) int {
		if ip(a).Is4() {
			return 0
		}
		return 1 + a.Flags&(unix.IFA_F_TEMPORARY|unix.IFA_F_DEPRECATED|unix.IFA_F_TENTATIVE)
	}
	slices.SortStableFunc(addrs, func(a, b netlink.Addr) int { return cmp.Compare(rank(a), rank(b)) })
	if mapped && want.IsValid() { // the source of the route to a local address is that address
		conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(want, 1))) // sends nothing
		if err != nil {
			return containernet.Interface{}, fmt.Errorf("%v is not an address of this host, and has no route", want)
		}
		want = conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		conn.Close()
	}
	link, _ := netlink.LinkByName(nameOrAddr) // nil for an address
	at := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return ip(a) == want || link != nil && link.Attrs().Index == a.LinkIndex })
	if at >= 0 {
		link, err = netlink.LinkByIndex(addrs[at].LinkIndex)
	}
	if at < 0 || err != nil {
		return containernet.Interface{}, fmt.Errorf("%q is neither an address of this host nor an interface with an address", nameOrAddr)
	}
	index := link.Attrs().Index
	if want.Is6() { // VXLAN and version 0.4 need IPv4
		if v4 := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return a.LinkIndex == index && ip(a).Is4() && ip(a).IsGlobalUnicast() }); v4 >= 0 {
			at = v4
		}
	}
	i := containernet.Interface{Name: link.Attrs().Name, Addr: vxlan.Prefix(addrs[at].IPNet), MTU: link.Attrs().MTU}
	if v6 := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return a.LinkIndex == index && ip(a).Is6() }); v6 >= 0 && i.Addr.Addr().Is4() {
		i.Others = append(i.Others, ip(addrs[v6]))
	}
	for _, a := range addrs {
		if a.LinkIndex != index && ip(a).Is4() && ip(a).IsPrivate() && leadsOutside(a.LinkIndex) {
			i.Others = append(i.Others, ip(a))
		}
	}
	return i, nil
}

// leadsOutside reports whether a link is up, and is not a bridge for containers or a tunnel.
func leadsOutside(index int) bool {
	link, err := netlink.LinkByIndex(index)
	return err == nil && link.Attrs().Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp && slices.Contains([]string{"device", "bond", "vlan", "veth"}, link.Type())
}

// Route implements containernet.Prober.
func (linux) Route(to netip.Addr) (r containernet.Route, err error) {
	// Without FIBMatch, the kernel reports neither the route's prefix nor always its table.
	routes, err := netlink.RouteGetWithOptions(to.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
	rejected := slices.ContainsFunc([]error{unix.EHOSTUNREACH, unix.ENETUNREACH, unix.EACCES, unix.EINVAL}, func(e error) bool { return errors.Is(err, e) })
	if rejected || err == nil && len(routes) == 0 {
		return r, nil
	} else if err != nil {
		return r, fmt.Errorf("look up the route to %v: %w", to, err)
	}
	route := routes[0]
	r = containernet.Route{MTU: route.MTU, Prefix: vxlan.Prefix(route.Dst), Device: "several devices"}
	if link, err := netlink.LinkByIndex(route.LinkIndex); err == nil {
		r.Device = link.Attrs().Name
	}
	if route.Table == unix.RT_TABLE_MAIN || route.Table == unix.RT_TABLE_LOCAL {
		return r, nil
	}
	rules, err := netlink.RuleList(unix.AF_INET)
	if i := slices.IndexFunc(rules, func(rule netlink.Rule) bool { return rule.Table == route.Table }); i >= 0 {
		r.Rule = fmt.Sprintf("pref %d lookup %d", rules[i].Priority, route.Table)
	}
	return r, err
}
