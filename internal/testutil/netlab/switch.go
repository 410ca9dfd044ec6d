//go:build linux

package netlab

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const switchBridge = "underlay"

// A Switch is one Ethernet segment: a bridge in a namespace of its own.
type Switch struct{ Namespace }

// Create creates the namespace and the bridge.
func (s Switch) Create() error {
	if err := s.Namespace.Create(); err != nil {
		return err
	}
	nl, err := s.Handle()
	if err != nil {
		return err
	}
	defer nl.Close()
	br := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: switchBridge}}
	if err := nl.LinkAdd(br); err != nil {
		return fmt.Errorf("create bridge in %s: %w", s.Name, err)
	}
	return nl.LinkSetUp(br)
}

// A Port describes a veth link between a bridge and a namespace.
type Port struct {
	Name    string           // name of the link on the bridge's side; at most 15 bytes
	Inside  Namespace        // the namespace to connect
	Link    string           // name of the link in that namespace
	Addr    netip.Prefix     // address of the link in that namespace
	MAC     net.HardwareAddr // nil means a random address
	MTU     int              // 0 means the kernel's default
	Gateway netip.Addr       // next hop of the default route; zero means no route
}

// Plug connects p to the switch.
func (s Switch) Plug(p Port) error { return Plug(s.Namespace, switchBridge, p) }

// Plug creates a veth pair between the named bridge in namespace at and p.Inside, and
// brings it up. Neither end is ever in the caller's namespace.
func Plug(at Namespace, bridge string, p Port) error {
	if err := plug(at, bridge, p); err != nil {
		return fmt.Errorf("connect %s to %s: %w", p.Inside.Name, at.Name, err)
	}
	return nil
}

func plug(at Namespace, bridge string, p Port) error {
	outer, err := at.Handle()
	if err != nil {
		return err
	}
	defer outer.Close()
	inner, err := p.Inside.Handle()
	if err != nil {
		return err
	}
	defer inner.Close()
	target, err := netns.GetFromName(p.Inside.Name)
	if err != nil {
		return err
	}
	defer target.Close()

	br, err := outer.LinkByName(bridge)
	if err != nil {
		return err
	}
	veth := &netlink.Veth{
		LinkAttrs:        netlink.LinkAttrs{Name: p.Name, MTU: p.MTU, MasterIndex: br.Attrs().Index},
		PeerName:         p.Link,
		PeerHardwareAddr: p.MAC,
		PeerNamespace:    netlink.NsFd(target),
	}
	if err := outer.LinkAdd(veth); err != nil {
		return err
	}
	link, err := inner.LinkByName(p.Link)
	if err != nil {
		return err
	}
	if p.MTU != 0 {
		if err := inner.LinkSetMTU(link, p.MTU); err != nil {
			return err
		}
	}
	addr := &netlink.Addr{IPNet: &net.IPNet{IP: p.Addr.Addr().AsSlice(), Mask: net.CIDRMask(p.Addr.Bits(), 32)}}
	if err := inner.AddrAdd(link, addr); err != nil {
		return err
	}
	if err := inner.LinkSetUp(link); err != nil {
		return err
	}
	if err := outer.LinkSetUp(veth); err != nil {
		return err
	}
	if p.Gateway.IsValid() {
		route := &netlink.Route{LinkIndex: link.Attrs().Index, Gw: p.Gateway.AsSlice()}
		return inner.RouteAdd(route)
	}
	return nil
}

// Unplug removes the named link from namespace at, which also removes its veth peer.
// Removing a link that does not exist is not an error.
func Unplug(at Namespace, link string) error {
	nl, err := at.Handle()
	if err != nil {
		return err
	}
	defer nl.Close()
	l, err := nl.LinkByName(link)
	if _, gone := err.(netlink.LinkNotFoundError); gone {
		return nil
	}
	if err != nil {
		return fmt.Errorf("find link %s in %s: %w", link, at.Name, err)
	}
	if err := nl.LinkDel(l); err != nil {
		return fmt.Errorf("remove link %s in %s: %w", link, at.Name, err)
	}
	return nil
}

// Turn sets the named link in namespace at up or down. As with pulling a cable, its
// peer then loses the carrier.
func Turn(at Namespace, link string, up bool) error {
	nl, err := at.Handle()
	if err != nil {
		return err
	}
	defer nl.Close()
	l, err := nl.LinkByName(link)
	if err != nil {
		return fmt.Errorf("find link %s in %s: %w", link, at.Name, err)
	}
	if up {
		return nl.LinkSetUp(l)
	}
	return nl.LinkSetDown(l)
}

// Carrier reports whether the named link in namespace at and its peer are both up.
func Carrier(at Namespace, link string) (bool, error) {
	nl, err := at.Handle()
	if err != nil {
		return false, err
	}
	defer nl.Close()
	l, err := nl.LinkByName(link)
	if err != nil {
		return false, fmt.Errorf("find link %s in %s: %w", link, at.Name, err)
	}
	return l.Attrs().RawFlags&unix.IFF_LOWER_UP != 0, nil
}
