package kernel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
)

const (
	forwardingSysctl = "/proc/sys/net/ipv4/ip_forward"
	// unreachableMetric identifies the route that rejects packets for unassigned subnets,
	// which would otherwise leave through the default gateway.
	unreachableMetric = 7950
)

type linux struct{ nl *netlink.Handle }

// Open returns the kernel of this machine. It changes nothing and needs no privileges.
func Open() (System, error) {
	nl, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	return linux{nl}, nil
}

func (k linux) Close() { k.nl.Close() }

func (linux) Lock(dir string) (unlock func(), err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, containernet.ErrLocked
		}
		return nil, fmt.Errorf("lock %s: %w", dir, err)
	}
	return func() { f.Close() }, nil
}

func (linux) Underlay(nameOrAddr string) (netip.Addr, int, error) {
	want, _ := netip.ParseAddr(nameOrAddr)
	if want.IsLoopback() || want.Is6() {
		return netip.Addr{}, 0, fmt.Errorf("%v is not an IPv4 address that other hosts can reach", want)
	}
	interfaces, err := net.Interfaces()
	if err != nil {
		return netip.Addr{}, 0, err
	}
	for _, i := range interfaces {
		addrs, _ := i.Addrs() // fails if the interface has just disappeared
		for _, a := range addrs {
			p, err := netip.ParsePrefix(a.String())
			if ip := p.Addr(); err == nil && ip.Is4() && !ip.IsLoopback() && (ip == want || i.Name == nameOrAddr) {
				return ip, i.MTU, nil
			}
		}
	}
	return netip.Addr{}, 0, fmt.Errorf("%q is neither an address of this host nor an interface with an IPv4 address", nameOrAddr)
}

func (k linux) CheckRange(r netip.Prefix) error {
	routes, err := k.nl.RouteList(nil, unix.AF_INET)
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	for _, route := range routes {
		dst := vxlan.Prefix(route.Dst)
		// VPNs override the default route with two /1 routes.
		if dst.Bits() <= 1 || !dst.Overlaps(r) || route.Type == unix.RTN_UNREACHABLE && route.Priority == unreachableMetric {
			continue
		}
		device := ""
		if link, err := k.nl.LinkByIndex(route.LinkIndex); err == nil {
			name := link.Attrs().Name
			if name == containernet.TunnelName || name == containernet.BridgeName {
				continue
			}
			device = " on " + name
		}
		return fmt.Errorf("%w: the range %v overlaps this host's route to %v%s; remove that route, or choose another range with 'meshkv net init'",
			client.ErrConflict, r, dst, device)
	}
	return nil
}

func (k linux) Configure(ctx context.Context, h containernet.Host) (changes []string, err error) {
	changed := func(what string) { changes = append(changes, what) }
	// Install the rules first, so that no packet is forwarded without them.
	err = errors.Join(configureFirewall(ctx, h, changed), k.configureTunnel(h, changed), enableForwarding(changed), configureBridge(ctx, h, changed))
	return changes, err
}

// link returns the named link, or nil if it does not exist.
func (k linux) link(name string) (netlink.Link, error) {
	link, err := k.nl.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil, nil
	}
	return link, err
}

// ensureTunnel returns the tunnel device. It replaces a device whose immutable settings
// differ from those of h.
func (k linux) ensureTunnel(h containernet.Host, changed func(string)) (netlink.Link, error) {
	link, err := k.link(containernet.TunnelName)
	if err != nil {
		return nil, err
	}
	if v, ok := link.(*netlink.Vxlan); ok && v.VxlanId == h.Network.VNI && v.Port == h.Network.Port && v.SrcAddr.Equal(h.Underlay.AsSlice()) && !v.Learning {
		return link, nil
	}
	if err := k.RemoveTunnel(); err != nil {
		return nil, err
	}
	attrs, mac := netlink.NewLinkAttrs(), h.MAC()
	attrs.Name, attrs.MTU, attrs.HardwareAddr = containernet.TunnelName, h.MTU, mac[:]
	// The UDP checksum lets the kernel offload and merge segments of tunneled TCP.
	err = k.nl.LinkAdd(&netlink.Vxlan{LinkAttrs: attrs, VxlanId: h.Network.VNI, Port: h.Network.Port, SrcAddr: h.Underlay.AsSlice(), UDPCSum: true})
	if errors.Is(err, unix.EEXIST) {
		return nil, fmt.Errorf("another VXLAN device uses VNI %d on port %d; remove it, or choose another --vni with 'meshkv net init'", h.Network.VNI, h.Network.Port)
	} else if err != nil {
		return nil, err
	}
	changed("created " + containernet.TunnelName)
	return k.nl.LinkByName(containernet.TunnelName)
}

func (k linux) configureTunnel(h containernet.Host, changed func(string)) error {
	link, err := k.ensureTunnel(h, changed)
	if err != nil {
		return fmt.Errorf("create %s: %w", containernet.TunnelName, err)
	}
	addrs, err := k.nl.AddrList(link, unix.AF_INET)
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	unreachable := unreachableRoute(h)
	routes, err := k.nl.RouteListFiltered(unix.AF_INET, unreachable, netlink.RT_FILTER_DST|netlink.RT_FILTER_TYPE)
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	var errs []error
	fix := func(needed bool, what string, do func() error) {
		if !needed {
			return
		}
		if err := do(); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", what, err))
		} else {
			changed(what)
		}
	}
	attrs, mac, own := link.Attrs(), h.MAC(), netip.PrefixFrom(h.TunnelAddr(), 32)
	isOwn := func(a netlink.Addr) bool { return vxlan.Prefix(a.IPNet) == own }
	fix(attrs.MTU != h.MTU, "set the tunnel's MTU", func() error { return k.nl.LinkSetMTU(link, h.MTU) })
	fix(!bytes.Equal(attrs.HardwareAddr, mac[:]), "set the tunnel's MAC", func() error { return k.nl.LinkSetHardwareAddr(link, mac[:]) })
	fix(!slices.ContainsFunc(addrs, isOwn), "set the tunnel's address", func() error { return k.nl.AddrAdd(link, &netlink.Addr{IPNet: vxlan.IPNet(own)}) })
	for _, a := range addrs {
		fix(!isOwn(a), "delete a stale address", func() error { return k.nl.AddrDel(link, &a) })
	}
	fix(attrs.Flags&net.FlagUp == 0, "set the tunnel up", func() error { return k.nl.LinkSetUp(link) })
	fix(len(routes) == 0, "add the route for unassigned subnets", func() error { return k.nl.RouteReplace(unreachable) })
	return errors.Join(errs...)
}

func unreachableRoute(h containernet.Host) *netlink.Route {
	return &netlink.Route{Dst: vxlan.IPNet(h.Network.Range), Type: unix.RTN_UNREACHABLE, Priority: unreachableMetric}
}

func forwardingEnabled() (bool, error) {
	text, err := os.ReadFile(forwardingSysctl)
	return err == nil && !bytes.HasPrefix(text, []byte("0")), err
}

func enableForwarding(changed func(string)) error {
	if on, err := forwardingEnabled(); on || err != nil {
		return err
	}
	if err := os.WriteFile(forwardingSysctl, []byte("1"), 0); err != nil {
		return fmt.Errorf("enable IP forwarding: %w", err)
	}
	changed("enable IP forwarding")
	return nil
}

// Tables opens the device on each call, because it may have been created again.
func (k linux) Tables() (vxlan.Tables, error) {
	d, err := vxlan.OpenDevice(k.nl, containernet.TunnelName)
	if err != nil {
		return vxlan.Tables{}, err
	}
	return d.Tables()
}

func (k linux) Apply(c vxlan.Changes) error {
	d, err := vxlan.OpenDevice(k.nl, containernet.TunnelName)
	if err != nil {
		return err
	}
	return d.Apply(c)
}

func (k linux) RemoveTunnel() error { return k.removeLink(containernet.TunnelName) }

func (k linux) removeLink(name string) error {
	link, err := k.link(name)
	if link != nil && err == nil {
		err = k.nl.LinkDel(link)
	}
	if err != nil {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	return nil
}

// Remove leaves IP forwarding enabled, because other networks may have come to rely on it.
func (k linux) Remove(ctx context.Context, h containernet.Host) error {
	errs := []error{k.RemoveTunnel(), removeFirewall(ctx), removeBridgeRules(ctx, h)}
	if h.Runtime == containernet.CNI { // engines delete their bridges themselves
		errs = append(errs, k.removeLink(containernet.BridgeName))
	}
	if err := k.nl.RouteDel(unreachableRoute(h)); err != nil && !errors.Is(err, unix.ESRCH) {
		errs = append(errs, fmt.Errorf("delete the route to %v: %w", h.Network.Range, err))
	}
	return errors.Join(errs...)
}
