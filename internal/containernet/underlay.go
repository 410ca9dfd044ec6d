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
	Addr netip.Prefix // the local IPv4 address, with the prefix length of its LAN
	MTU  int
}

// chooseUnderlay sets the addresses and the MTU of h. advertised is the agent's host:port,
// or empty if the agent does not answer.
func chooseUnderlay(o Options, advertised string, h *Host) error {
	public, _, _ := net.SplitHostPort(advertised)
	if advertised == "" {
		public = h.Underlay.String()
	}
	// If an address that was local is missing, a VPN may be down, and VXLAN must not bypass it.
	wasLocal := h.WireGuard == nil && public == h.LocalAddr().String()
	i, err := o.Kernel.Underlay(cmp.Or(o.Underlay, public), o.Underlay == "" && !wasLocal)
	if err != nil {
		return fmt.Errorf("%w: choose the tunnel endpoint: %w; select the address or interface at which other hosts reach this one with --underlay", client.ErrBadRequest, err)
	}
	h.Underlay, h.Local, h.Interface = i.Addr.Addr(), i.Addr, i.Name
	if addr, err := netip.ParseAddr(public); err == nil && o.Underlay == "" {
		h.Underlay = addr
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
	return nil
}

// followUnderlay moves the tunnel when the host's address changes.
func (d *daemon) followUnderlay(ctx context.Context) error {
	status, err := d.Cluster.Status(ctx)
	if err != nil {
		return err
	}
	err = d.changeState(func(h *Host) error { return chooseUnderlay(d.Options, status.MeshAddr, h) })
	d.report(ctx, "underlay", err)
	return err
}

// useTunnel makes h use t, and creates the host's key pair if necessary. The zero Tunnel changes nothing.
func useTunnel(o Options, t Tunnel, h *Host) error {
	switch {
	case t.Kind == "":
		return nil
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
