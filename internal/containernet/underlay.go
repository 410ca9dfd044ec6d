package containernet

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
)

const (
	// underlayInterval is how often the daemon compares its address with the agent's.
	underlayInterval = 3 * time.Second
	// internetMTU bounds the default for WireGuard, so that a cloud host with jumbo frames
	// agrees with the others.
	internetMTU = 1500
)

// An Interface is the network interface that carries the tunnel.
type Interface struct {
	Name string
	// Addr is the local address, with the prefix length of its LAN. It is IPv4, unless the
	// interface has only IPv6.
	Addr netip.Prefix
	MTU  int
	// Others are further addresses at which the host may be reachable: an IPv6 address of this
	// interface, and the private addresses of other interfaces.
	Others []netip.Addr
}

// chooseUnderlay sets the addresses and the MTU of h. advertised is the agent's host:port,
// or empty if the agent does not answer.
func chooseUnderlay(o Options, advertised string, h *Host) error {
	host, _, _ := net.SplitHostPort(advertised)
	if advertised == "" {
		host = h.Underlay.String()
	}
	public, _ := netip.ParseAddr(host)
	// If an address that was local is missing, a VPN may be down, and VXLAN must not bypass it.
	wasLocal := h.WireGuard == nil && (public == h.LocalAddr() || public.Is6())
	i, err := o.Kernel.Underlay(cmp.Or(o.Underlay, host), o.Underlay == "" && !wasLocal)
	if err != nil {
		return fmt.Errorf("%w: choose the tunnel endpoint: %w; select the address or interface at which other hosts reach this one with --underlay", client.ErrBadRequest, err)
	}
	h.Underlay, h.Local, h.Interface = i.Addr.Addr(), i.Addr, i.Name
	if h.Reach.Addrs = nil; o.Underlay == "" && h.WireGuard != nil {
		h.Reach.Addrs = i.Others[:min(len(i.Others), maxAddrs)]
	}
	if o.Underlay == "" && public.Is4() {
		h.Underlay = public
	}
	// The limit is that of VXLAN for both tunnels, so that a valid flag stays valid after a switch.
	limit := min(i.MTU-vxlan.Overhead, MaxMTU)
	if h.MTU = cmp.Or(o.MTU, limit); h.MTU < MinMTU || h.MTU > limit {
		return fmt.Errorf("%w: the MTU must be between %d and %d, because the interface of %v has MTU %d and VXLAN needs %d bytes",
			client.ErrBadRequest, MinMTU, limit, i.Addr.Addr(), i.MTU, vxlan.Overhead)
	}
	if h.WireGuard != nil {
		h.MTU = max(MinMTU, min(cmp.Or(o.MTU, internetMTU-wireguard.Overhead), i.MTU-wireguard.Overhead))
	}
	return checkFamily(*h)
}

// checkFamily fails if h's tunnel cannot use its address. A host without a subnet does not know its tunnel yet.
func checkFamily(h Host) error {
	if h.Underlay.Is4() || h.WireGuard != nil || !h.Subnet.IsValid() {
		return nil
	}
	return fmt.Errorf("%w: VXLAN needs IPv4, and %s has only IPv6; select another interface with --underlay, or run 'meshkv net init %v --tunnel wireguard'",
		client.ErrBadRequest, h.Interface, h.Network.Range)
}

// followUnderlay moves the tunnel when the host's address changes.
func (d *daemon) followUnderlay(ctx context.Context) error {
	status, err := d.Cluster.Status(ctx)
	if err != nil {
		return err
	}
	err = d.changeState(func(h *Host) error { return chooseUnderlay(d.Options, status.MeshAddr, h) })
	d.report(ctx, "underlay", err)
	return cmp.Or(err, d.noteAbsences(ctx, status))
}

// useTunnel makes h use t, and creates the host's key pair if necessary. The zero Tunnel changes nothing.
func useTunnel(o Options, t Tunnel, h *Host) error {
	switch {
	case t.Kind == "":
		return checkFamily(*h)
	case t.Kind == VXLAN:
		h.WireGuard = nil
	default:
		_, public, err := loadKey(o.Dir)
		if err != nil {
			return err
		}
		h.WireGuard = &WireGuardInfo{Key: public, Port: t.Port}
	}
	return chooseUnderlay(o, "", h)
}
