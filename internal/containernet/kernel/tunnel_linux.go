package kernel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
)

// ensureVXLAN returns the VXLAN device. It replaces a device whose immutable settings
// differ from those of h.
func (k linux) ensureVXLAN(h containernet.Host, changed func(string)) (netlink.Link, error) {
	link, err := k.link(containernet.TunnelName)
	if err != nil {
		return nil, err
	}
	if v, ok := link.(*netlink.Vxlan); ok && v.VxlanId == h.Network.VNI && v.Port == h.Network.Port && v.SrcAddr.Equal(h.LocalAddr().AsSlice()) && !v.Learning {
		return link, nil
	}
	if err := k.removeLink(containernet.TunnelName); err != nil {
		return nil, err
	}
	attrs, mac := netlink.NewLinkAttrs(), h.MAC()
	attrs.Name, attrs.MTU, attrs.HardwareAddr = containernet.TunnelName, h.MTU, mac[:]
	// The UDP checksum lets the kernel offload and merge segments of tunneled TCP.
	err = k.nl.LinkAdd(&netlink.Vxlan{LinkAttrs: attrs, VxlanId: h.Network.VNI, Port: h.Network.Port, SrcAddr: h.LocalAddr().AsSlice(), UDPCSum: true})
	if errors.Is(err, unix.EEXIST) {
		return nil, fmt.Errorf("another VXLAN device uses VNI %d on port %d; remove it, or choose another --vni with 'meshkv net init'", h.Network.VNI, h.Network.Port)
	} else if err != nil {
		return nil, err
	}
	changed("created " + containernet.TunnelName)
	return k.nl.LinkByName(containernet.TunnelName)
}

func (k linux) ensureWireGuard(changed func(string)) (netlink.Link, error) {
	if link, err := k.link(containernet.WireGuardName); link != nil || err != nil {
		return link, err
	}
	userspace := exec.Command("/proc/self/exe", "net", UserspaceCommand) // this version, even if the file has been replaced
	userspace.Args[0] = "meshkv"
	inKernel, err := wireguard.Create(containernet.WireGuardName, userspace)
	if err != nil {
		return nil, err
	}
	if inKernel {
		changed("created " + containernet.WireGuardName)
	} else {
		changed("created " + containernet.WireGuardName + " in userspace, because the kernel has no WireGuard")
	}
	return k.nl.LinkByName(containernet.WireGuardName)
}

// configureTunnel creates or repairs the device of h's tunnel.
func (k linux) configureTunnel(h containernet.Host, changed func(string)) (err error) {
	var link netlink.Link
	if h.WireGuard != nil {
		link, err = k.ensureWireGuard(changed)
	} else {
		link, err = k.ensureVXLAN(h, changed)
	}
	if err != nil {
		return fmt.Errorf("create %s: %w", h.Device(), err)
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
	addrs, err := k.nl.AddrList(link, unix.AF_INET)
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	attrs, mac, own := link.Attrs(), h.MAC(), netip.PrefixFrom(h.TunnelAddr(), 32)
	isOwn := func(a netlink.Addr) bool { return vxlan.Prefix(a.IPNet) == own }
	fix(attrs.MTU != h.MTU, "set the tunnel's MTU", func() error { return k.nl.LinkSetMTU(link, h.MTU) })
	fix(h.WireGuard == nil && !bytes.Equal(attrs.HardwareAddr, mac[:]), "set the tunnel's MAC", func() error { return k.nl.LinkSetHardwareAddr(link, mac[:]) })
	fix(!slices.ContainsFunc(addrs, isOwn), "set the tunnel's address", func() error { return k.nl.AddrAdd(link, &netlink.Addr{IPNet: vxlan.IPNet(own)}) })
	for _, a := range addrs {
		fix(!isOwn(a), "delete a stale address", func() error { return k.nl.AddrDel(link, &a) })
	}
	fix(attrs.Flags&net.FlagUp == 0, "set the tunnel up", func() error { return k.nl.LinkSetUp(link) })
	if routed, err := routeToTunnel(h); routed || err != nil {
		fix(true, "route the range to the tunnel", func() error { return err })
	}
	return errors.Join(errs...)
}

// removeOtherTunnel deletes the device of the tunnel that h does not use.
func (k linux) removeOtherTunnel(ctx context.Context, h containernet.Host, changed func(string)) error {
	name := containernet.WireGuardName
	if h.WireGuard != nil {
		name = containernet.TunnelName
	}
	if link, err := k.link(name); link == nil || err != nil {
		return err
	}
	changed("deleted " + name)
	if err := k.removeLink(name); err != nil || h.WireGuard == nil {
		return err
	}
	return removeAdmission(ctx)
}

// foreignMark marks a packet for the VXLAN port that does not come from a host of the network.
const foreignMark = "0x40/0x40"

// admissionTable drops VXLAN packets unless they come from one of the sources, to h's own
// address, on device if that is not empty. Other VXLAN networks may share the port, so a
// packet is only marked on arrival, and dropped if it turns out to be for this network.
func admissionTable(h containernet.Host, device string, sources []netip.Addr) table {
	input := []string{"! -p udp -j RETURN", fmt.Sprintf("-p udp -m udp ! --dport %d -j RETURN", h.Network.Port)}
	if device != "" {
		device = " -i " + device
	}
	if h.AnySource {
		input, sources = append(input, strings.TrimSpace(device+" -j RETURN")), nil
	}
	for _, source := range sources {
		input = append(input, fmt.Sprintf("-s %v/32 -d %v/32%s -j RETURN", source, h.LocalAddr(), device))
	}
	return table{"mangle", []chain{
		{"INPUT", append(input, "-j MARK --set-xmark "+foreignMark)},
		{"PREROUTING", []string{fmt.Sprintf("-i %s -m mark --mark %s -j DROP", containernet.TunnelName, foreignMark)}},
	}}
}

func (k linux) Admit(ctx context.Context, h containernet.Host, sources []netip.Addr) error {
	// A VPN authenticates its sources, but the same addresses can be forged on another
	// interface. Other underlays may legitimately receive on several interfaces.
	var vpn string
	if link, _ := k.link(h.Interface); link != nil && link.Attrs().Flags&net.FlagPointToPoint != 0 {
		vpn = h.Interface
	}
	if h.AnySource && vpn == "" {
		return removeAdmission(ctx)
	}
	_, err := admissionTable(h, vpn, sources).edit(ctx, chain.repairs)
	switch {
	case !errors.Is(err, errNoTable):
		return err
	case h.AnySource:
		return nil
	}
	return fmt.Errorf("restrict VXLAN to the network's hosts: %w, or pass --vxlan-from any", err)
}

func removeAdmission(ctx context.Context) error {
	_, err := admissionTable(containernet.Host{}, "", nil).editIfPresent(ctx, chain.removal) // only the names matter
	return err
}
