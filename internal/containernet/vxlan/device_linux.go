package vxlan

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// A Device is a VXLAN device, programmed over netlink.
type Device struct {
	nl   *netlink.Handle
	link netlink.Link
}

// OpenDevice returns the VXLAN device with the given name. The caller remains
// responsible for closing nl.
func OpenDevice(nl *netlink.Handle, name string) (*Device, error) {
	link, err := nl.LinkByName(name)
	if err != nil {
		return nil, fmt.Errorf("find device %s: %w", name, err)
	}
	return &Device{nl, link}, nil
}

// Tables reads the forwarding entries, the permanent IPv4 neighbors, and the IPv4
// routes that have a next hop.
func (d *Device) Tables() (Tables, error) {
	t := NewTables()
	fdb, err := d.nl.NeighList(d.link.Attrs().Index, unix.AF_BRIDGE)
	if err != nil {
		return t, fmt.Errorf("list forwarding entries: %w", err)
	}
	for _, n := range fdb {
		vtep, ok := netip.AddrFromSlice(n.IP)
		// Entries without NTF_SELF belong to the bridge, not to the VXLAN device.
		if n.Flags&netlink.NTF_SELF == 0 || !ok || len(n.HardwareAddr) != len(MAC{}) {
			continue
		}
		t.Forwards[Forward{MAC(n.HardwareAddr), vtep.Unmap()}] = true
	}
	neighbors, err := d.nl.NeighList(d.link.Attrs().Index, unix.AF_INET)
	if err != nil {
		return t, fmt.Errorf("list neighbors: %w", err)
	}
	for _, n := range neighbors {
		ip, ok := netip.AddrFromSlice(n.IP)
		if n.State&netlink.NUD_PERMANENT == 0 || !ok || len(n.HardwareAddr) != len(MAC{}) {
			continue
		}
		t.Neighbors[ip.Unmap()] = MAC(n.HardwareAddr)
	}
	routes, err := d.nl.RouteList(d.link, unix.AF_INET)
	if err != nil {
		return t, fmt.Errorf("list routes: %w", err)
	}
	for _, r := range routes {
		if via, ok := netip.AddrFromSlice(r.Gw); ok {
			t.Routes[Route{Prefix(r.Dst), via.Unmap(), r.MTU}] = true
		}
	}
	return t, nil
}

// Apply makes the changes in order. It continues after a change fails, and returns all
// errors.
func (d *Device) Apply(c Changes) error {
	var errs []error
	for _, f := range c.SetForward {
		errs = append(errs, d.nl.NeighSet(d.forward(f)))
	}
	for _, n := range c.SetNeighbor {
		errs = append(errs, d.nl.NeighSet(d.neighbor(n)))
	}
	for _, r := range c.SetRoute {
		errs = append(errs, d.nl.RouteReplace(d.route(r)))
	}
	for _, r := range c.DropRoute {
		if err := d.nl.RouteDel(d.route(r)); !errors.Is(err, unix.ESRCH) {
			errs = append(errs, err)
		}
	}
	for _, f := range c.DropForward {
		if err := d.nl.NeighDel(d.forward(f)); !errors.Is(err, unix.ENOENT) {
			errs = append(errs, err)
		}
	}
	for _, n := range c.DropNeighbor {
		if err := d.nl.NeighDel(d.neighbor(n)); !errors.Is(err, unix.ENOENT) {
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("program %s: %w", d.link.Attrs().Name, err)
	}
	return nil
}

func (d *Device) forward(f Forward) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex:    d.link.Attrs().Index,
		Family:       unix.AF_BRIDGE,
		Flags:        netlink.NTF_SELF,
		State:        netlink.NUD_PERMANENT,
		IP:           f.VTEP.AsSlice(),
		HardwareAddr: f.MAC[:],
	}
}

func (d *Device) neighbor(n Neighbor) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex:    d.link.Attrs().Index,
		Family:       unix.AF_INET,
		State:        netlink.NUD_PERMANENT,
		IP:           n.IP.AsSlice(),
		HardwareAddr: n.MAC[:],
	}
}

func (d *Device) route(r Route) *netlink.Route {
	return &netlink.Route{LinkIndex: d.link.Attrs().Index, Dst: IPNet(r.Subnet), Gw: r.Via.AsSlice(), MTU: r.MTU, Flags: int(netlink.FLAG_ONLINK)}
}

// IPNet converts an IPv4 prefix to the type that package netlink uses.
func IPNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), 32)}
}

// Prefix is the inverse of IPNet. A nil destination is the default route.
func Prefix(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	}
	ip, _ := netip.AddrFromSlice(n.IP)
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(ip.Unmap(), bits)
}
