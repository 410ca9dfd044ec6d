package mesh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/setting"
)

// advertiseTimeout limits how long DNS lookups for the advertised address may delay
// startup.
const advertiseTimeout = 5 * time.Second

// ErrNoAddress means that the mesh is bound to a wildcard, and the machine has no address
// to advertise, for example because DHCP has not assigned one yet.
var ErrNoAddress = errors.New("this node is bound to all interfaces, but none has an address that peers can reach")

// A host provides the DNS, routing and interface information that is needed to choose
// an advertised address. Tests substitute a fake.
type host interface {
	resolve(ctx context.Context, name string) ([]netip.Addr, error)
	// source returns the local address that the machine would use to send to the given
	// address. It sends no packets.
	source(to netip.Addr) (netip.Addr, error)
	// interfaces returns the non-loopback interfaces that are up, with their addresses.
	interfaces() ([]hostInterface, error)
}

type hostInterface struct {
	name  string
	addrs []netip.Addr
}

// advertiseAddr returns the address that peers should dial. That is cfg.Advertise if
// set, and otherwise the bound address. If the address is a wildcard, advertiseAddr
// instead returns the local address that the machine uses to reach the seeds or known
// members. Failing that, it returns the local address of the default route.
func advertiseAddr(cfg Config, known []formerMember, bound net.Addr, h host) (net.IP, int, error) {
	return advertiseAddrContext(context.Background(), cfg, known, bound, h)
}

// advertiseAddrContext is like advertiseAddr, but stops resolving names when ctx is
// done.
func advertiseAddrContext(ctx context.Context, cfg Config, known []formerMember, bound net.Addr, h host) (net.IP, int, error) {
	at, err := netip.ParseAddrPort(boundAddr(cfg.Bind, bound))
	if err != nil {
		return nil, 0, fmt.Errorf("%w: cannot parse the bound address %v: %w", ErrConfig, bound, err)
	}
	ctx, cancel := context.WithTimeout(ctx, advertiseTimeout)
	defer cancel()
	ip, port := at.Addr().Unmap(), at.Port()
	if cfg.Advertise != "" {
		name, text, err := net.SplitHostPort(cfg.Advertise)
		if err != nil {
			name, text = cfg.Advertise, "" // the port is optional
		}
		if text != "" && text != "0" {
			n, err := strconv.ParseUint(text, 10, 16)
			if err != nil {
				return nil, 0, fmt.Errorf("%w: invalid advertised port %q", ErrConfig, text)
			}
			port = uint16(n)
		}
		if name != "" {
			if ip, err = resolveOne(ctx, h, name); err != nil {
				return nil, 0, fmt.Errorf("%w: cannot resolve advertised host %q: %w", ErrConfig, name, err)
			}
		}
	}
	others := slices.Clone(cfg.Join)
	for _, f := range known {
		others = append(others, f.addr)
	}
	if ip.IsUnspecified() {
		if ip, err = chooseAddr(ctx, h, others); err != nil {
			return nil, 0, err
		}
	}
	if ip.Is6() && ip.IsLinkLocalUnicast() && at.Addr().Zone() == "" {
		return nil, 0, setting.Errorf("%w: the advertised address %v is link-local, so it works only together with a network interface; also bind the mesh to it, including its interface (%s '[%v]:%d')", ErrConfig, ip, setting.Bind, ip.WithZone(cmp.Or(ip.Zone(), "eth0")), port)
	}
	if ip.IsLoopback() {
		if err := checkLoopback(h, netip.AddrPortFrom(ip, port), cfg.Join); err != nil {
			return nil, 0, err
		}
	}
	return net.IP(ip.AsSlice()), int(port), nil
}

// boundAddr formats a socket's address as host:port. It adds the IPv6 zone from the
// requested bind address, because a TCP listener omits the zone of a link-local
// address.
func boundAddr(bind string, a net.Addr) string {
	asked, err := netip.ParseAddrPort(bind)
	if err != nil || asked.Addr().Zone() == "" {
		return a.String()
	}
	at, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return a.String()
	}
	return netip.AddrPortFrom(at.Addr().WithZone(asked.Addr().Zone()), at.Port()).String()
}

// withBindZone wraps n so that it dials link-local IPv6 addresses through the interface
// (zone) named in the bind address. Members advertise link-local addresses without a
// zone, but such an address cannot be dialed without a zone. If the bind address has no
// zone, withBindZone returns n.
func withBindZone(n Network, bind string) Network {
	if at, err := netip.ParseAddrPort(bind); err == nil && at.Addr().Zone() != "" {
		return zonedNetwork{n, at.Addr().Zone()}
	}
	return n
}

type zonedNetwork struct {
	Network
	zone string
}

// DialTCP implements Network. Only TCP needs the zone added; for UDP, the kernel uses
// the zone of the bound socket.
func (n zonedNetwork) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	if to, err := netip.ParseAddrPort(addr); err == nil && to.Addr().Is6() && to.Addr().IsLinkLocalUnicast() && to.Addr().Zone() == "" {
		addr = netip.AddrPortFrom(to.Addr().WithZone(n.zone), to.Port()).String()
	}
	return n.Network.DialTCP(ctx, addr)
}

// resolveOne resolves name to one address, preferring a non-loopback one, because
// /etc/hosts often maps a machine's own name to loopback.
func resolveOne(ctx context.Context, h host, name string) (netip.Addr, error) {
	ips, err := h.resolve(ctx, name)
	if err != nil {
		return netip.Addr{}, err
	}
	i := slices.IndexFunc(ips, func(ip netip.Addr) bool { return !ip.Unmap().IsLoopback() })
	return ips[max(i, 0)].Unmap(), nil
}

// chooseAddr picks the address to advertise for a node that is bound to a wildcard. The
// list others holds the host:port addresses of other nodes. In order of preference,
// chooseAddr returns:
//
//   - the source address of the first non-loopback route to one of those nodes;
//   - the source address of the default route;
//   - the machine's only address.
//
// Routes are preferred because the interface list does not show which address peers can
// reach: a container bridge looks like a LAN interface.
func chooseAddr(ctx context.Context, h host, others []string) (netip.Addr, error) {
	for _, o := range others {
		name, _, err := net.SplitHostPort(o)
		if err != nil {
			continue
		}
		ips, err := h.resolve(ctx, name)
		if err != nil {
			continue // the name may not be in DNS yet
		}
		for _, ip := range ips {
			if from, err := h.source(ip.Unmap()); err == nil && !from.IsLoopback() && (from.Is4() || !from.IsLinkLocalUnicast()) {
				return from, nil
			}
		}
	}
	for _, anywhere := range []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, 1}), netip.MustParseAddr("2001:db8::1")} { // addresses reserved for documentation, which use the default route
		if from, err := h.source(anywhere); err == nil && from.IsGlobalUnicast() {
			return from, nil
		}
	}
	return onlyAddr(h)
}

// onlyAddr returns the address of the machine's only interface with a global unicast
// address, preferring IPv4. It fails if there are several such interfaces, or none.
func onlyAddr(h host) (netip.Addr, error) {
	all, err := h.interfaces()
	if err != nil {
		return netip.Addr{}, fmt.Errorf("mesh: list network interfaces: %w", err)
	}
	for _, is := range []func(netip.Addr) bool{netip.Addr.Is4, netip.Addr.Is6} {
		var found []netip.Addr
		var names []string
		for _, i := range all {
			if at := slices.IndexFunc(i.addrs, func(a netip.Addr) bool { return a.IsGlobalUnicast() && is(a) }); at >= 0 {
				found = append(found, i.addrs[at])
				names = append(names, fmt.Sprintf("%v (%s)", i.addrs[at], i.name))
			}
		}
		switch {
		case len(found) == 1:
			return found[0], nil
		case len(found) > 1:
			return netip.Addr{}, setting.Errorf("%w: cannot choose the address that other nodes should use: this node is bound to all interfaces, and no route decides between them; set the advertised address (%s) to one of %s",
				ErrConfig, setting.Advertise, strings.Join(names, ", "))
		}
	}
	return netip.Addr{}, setting.Errorf("%w: %w; set the advertised address (%s)", ErrConfig, ErrNoAddress, setting.Advertise)
}

// checkLoopback returns an error if this node advertises a loopback address and has a
// seed on another machine, because that seed could not connect back. Seeds given as
// host names are not checked, because their addresses may change.
func checkLoopback(h host, advertised netip.AddrPort, seeds []string) error {
	for _, seed := range seeds {
		to, err := netip.ParseAddrPort(seed)
		if err != nil || to.Addr().IsLoopback() || to.Addr().IsUnspecified() {
			continue
		}
		if from, err := h.source(to.Addr().Unmap()); err == nil && from != to.Addr().Unmap() && !from.IsLoopback() {
			return setting.Errorf("%w: the seed %s is another machine, which cannot reach this node at %v, a loopback address: bind the mesh to an address of this machine, such as %v (%s)",
				ErrConfig, seed, advertised, netip.AddrPortFrom(from, advertised.Port()), setting.Bind)
		}
	}
	return nil
}

// realHost implements host with the operating system's resolver, routes and interfaces.
type realHost struct{}

func (realHost) resolve(ctx context.Context, name string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{ip}, nil
	}
	return net.DefaultResolver.LookupNetIP(ctx, "ip", name) // returns IPv4 addresses in IPv4-mapped IPv6 form
}

// source looks up the route by connecting a UDP socket, which sends no packets.
func (realHost) source(to netip.Addr) (netip.Addr, error) {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return netip.Addr{}, err
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), nil
}

func (realHost) interfaces() (all []hostInterface, err error) {
	ifs, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	for _, i := range ifs {
		if i.Flags&net.FlagUp == 0 || i.Flags&net.FlagLoopback != 0 {
			continue
		}
		addrs, err := i.Addrs()
		if err != nil {
			return nil, err
		}
		one := hostInterface{name: i.Name}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				one.addrs = append(one.addrs, p.Addr().Unmap())
			}
		}
		all = append(all, one)
	}
	return all, nil
}
