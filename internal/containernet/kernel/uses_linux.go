package kernel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/endpoint/dns"
)

// dump repeats a listing that a concurrent change has interrupted.
func dump[T any](list func() ([]T, error)) ([]T, error) {
	items, err := list()
	for attempt := 0; errors.Is(err, netlink.ErrDumpInterrupted) && attempt < 5; attempt++ {
		items, err = list()
	}
	return items, err
}

// listRoutes returns the IPv4 routes of all tables.
func listRoutes() ([]netlink.Route, error) {
	routes, err := dump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(unix.AF_INET, &netlink.Route{}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return routes, fmt.Errorf("list routes: %w", err)
	}
	return routes, nil
}

// foreignRoutes returns the routes of other programs that keep accepts. It omits default routes,
// including the two /1 routes with which VPNs override one.
func foreignRoutes(keep func(netlink.Route) bool) (uses []containernet.Use, err error) {
	routes, err := listRoutes()
	links, linksErr := listLinks()
	devices := map[int]string{}
	for _, link := range links {
		devices[link.Attrs().Index] = link.Attrs().Name
	}
	for _, r := range routes {
		dst, device := vxlan.Prefix(r.Dst), devices[r.LinkIndex]
		deleted := r.LinkIndex != 0 && device == ""
		if dst.Bits() <= 1 || deleted || isOwnDevice(device) || isOwnBarrier(r) || !keep(r) {
			continue
		}
		inMain := r.Table == unix.RT_TABLE_MAIN
		u := containernet.Use{Prefix: dst, What: "the route to " + dst.String(), Firm: inMain}
		if device != "" {
			u.What += " on " + device
		}
		if !inMain {
			u.What += fmt.Sprint(" in table ", r.Table)
		}
		uses = append(uses, u)
	}
	return uses, errors.Join(err, linksErr)
}

// ForeignRoutes implements containernet.Prober.
func (linux) ForeignRoutes() ([]containernet.Use, error) {
	return foreignRoutes(func(r netlink.Route) bool { return r.Type == unix.RTN_UNICAST })
}

func (linux) Uses() ([]containernet.Use, error) {
	routes, err := foreignRoutes(func(r netlink.Route) bool {
		return r.Table == unix.RT_TABLE_MAIN || r.Type == unix.RTN_UNICAST || r.Type == unix.RTN_LOCAL
	})
	peers, peersErr := remoteUses()
	return append(routes, peers...), errors.Join(err, peersErr)
}

// DroppedSources implements containernet.Prober. It reads the counters of the last rules of rawTable.
func (linux) DroppedSources(ctx context.Context) (map[netip.Prefix]uint64, error) {
	listing, err := run(ctx, "", "iptables", "-w", "-t", "raw", "-S", "-v")
	dropped := map[netip.Prefix]uint64{}
	for _, rule := range rulesOf(listing, chain{parent: "PREROUTING"}.name()) {
		var source string
		var packets uint64
		rule = strings.Replace(rule, " -j DROP", "", 1) // the counters precede or follow it, depending on the version
		if _, err := fmt.Sscanf(rule, "-s %s ! -i lo -c %d", &source, &packets); err != nil || packets == 0 {
			continue
		}
		if block, err := netip.ParsePrefix(source); err == nil {
			dropped[block] = packets
		}
	}
	return dropped, err
}

func (linux) CheckRange(r netip.Prefix) error {
	routes, err := foreignRoutes(func(r netlink.Route) bool { return r.Table == unix.RT_TABLE_MAIN })
	if err != nil {
		return err
	}
	for _, u := range routes {
		if u.Prefix.Overlaps(r) {
			return fmt.Errorf("%w: the range %v overlaps this host's %s; remove that route, or choose another range with 'meshkv net init'",
				client.ErrConflict, r, strings.TrimPrefix(u.What, "the "))
		}
	}
	return nil
}

// remoteUses returns the name servers, and the peers of the open connections.
func remoteUses() (uses []containernet.Use, err error) {
	seen := map[containernet.Use]bool{}
	add := func(what string, addr netip.Addr, firm, closed bool) {
		if u := (containernet.Use{Prefix: netip.PrefixFrom(addr, 32), Firm: firm, Closed: closed}); addr.Is4() && !seen[u] {
			seen[u] = true
			u.What = what + addr.String()
			uses = append(uses, u)
		}
	}
	for _, server := range nameServers() {
		add("the name server ", server.Addr(), false, false)
	}
	own, err := foreignRoutes(func(r netlink.Route) bool { return r.Type == unix.RTN_LOCAL })
	v := peerScanner{own, func(peer net.IP, firm, closed bool) { add("a connection with ", addrOf(peer), firm, closed) }}
	err = errors.Join(err, v.sockets(), v.flows())
	return uses, err
}

// A peerScanner finds the peers of connections. It skips the connections within the container network,
// which linger after a network is removed.
type peerScanner struct {
	own   []containernet.Use // the host's addresses outside that network
	visit func(peer net.IP, firm, closed bool)
}

func (v peerScanner) isOwn(ip net.IP) bool {
	return slices.ContainsFunc(v.own, func(u containernet.Use) bool { return u.Prefix.Contains(addrOf(ip)) })
}

func nameServers() []netip.AddrPort {
	return append(dns.ResolvConf("/etc/resolv.conf"), dns.ResolvConf("/run/systemd/resolve/resolv.conf")...)
}

func addrOf(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}

// unavailable reports whether the kernel lacks a netlink interface, or reserves it for root.
func unavailable(err error) bool {
	return slices.ContainsFunc([]error{unix.ENOENT, unix.EINVAL, unix.EOPNOTSUPP, unix.EPROTONOSUPPORT, unix.EAFNOSUPPORT, unix.EPERM}, func(e error) bool { return errors.Is(err, e) })
}

// sockets visits the host's own connections, however long they have been idle.
func (v peerScanner) sockets() error {
	for _, list := range []func(uint8) ([]*netlink.Socket, error){netlink.SocketDiagTCP, netlink.SocketDiagUDP} {
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} { // an IPv6 socket can have an IPv4 peer
			sockets, err := dump(func() ([]*netlink.Socket, error) { return list(family) })
			if err != nil && !unavailable(err) {
				return fmt.Errorf("list sockets: %w", err)
			}
			for _, s := range sockets {
				if s.State != netlink.TCP_SYN_SENT && v.isOwn(s.ID.Source) {
					v.visit(s.ID.Destination, false, s.State != netlink.TCP_ESTABLISHED)
				}
			}
		}
	}
	return nil
}

// The states of a tracked TCP connection that is open, or has just been closed.
const flowEstablished, flowTimeWait = 3, 7

// flows visits the tracked connections, which include those of published ports, of masqueraded
// containers, and of a VPN's socket.
func (v peerScanner) flows() error {
	flows, err := dump(func() ([]*netlink.ConntrackFlow, error) {
		return netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
	})
	if err != nil && !unavailable(err) {
		return fmt.Errorf("list tracked connections: %w", err)
	}
	strict := hasStrictFilter()
	for _, f := range flows {
		v.flow(f, strict)
	}
	return nil
}

// flow visits the peers of one tracked connection. strict is the result of hasStrictFilter.
func (v peerScanner) flow(f *netlink.ConntrackFlow, strict bool) {
	tcp, ok := f.ProtoInfo.(*netlink.ProtoInfoTCP)
	if ok && (tcp.State < flowEstablished || tcp.State > flowTimeWait) || f.Forward.Protocol == unix.IPPROTO_ICMP {
		return
	}
	from, to, closed := f.Forward.SrcIP, f.Reverse.SrcIP, !ok || tcp.State != flowEstablished
	widestRange := net.CIDRMask(11, 32)
	switch {
	case v.isOwn(f.Forward.DstIP): // see addDeadEnds for a published port
		v.visit(from, strict && !v.isOwn(to), closed)
	case v.isOwn(f.Reverse.DstIP): // a container loses the whole range
		v.visit(to, !v.isOwn(from), closed)
	case !to.IsGlobalUnicast(): // such as the IGMP reports of a bridge
	case to.Equal(f.Forward.DstIP) && !from.Mask(widestRange).Equal(to.Mask(widestRange)): // the host is a router
		v.visit(from, false, closed)
		v.visit(to, false, closed)
	}
}
