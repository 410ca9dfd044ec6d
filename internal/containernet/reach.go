package containernet

import (
	"context"
	"net/netip"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
)

// maxAddrs bounds Reach.Addrs.
const maxAddrs = 3

// Reach is the part of a record from which hosts with WireGuard choose their paths. It is zero
// with VXLAN, and in version 0.4.
type Reach struct {
	Measures bool                   `json:"measures,omitempty"` // the host routes by Links and NoRelay, once all hosts do
	Addrs    []netip.Addr           `json:"addrs,omitempty"`    // besides Underlay and Local; see Interface.Others
	Links    wireguard.Measurements `json:"links,omitempty"`    // never modified
	NoRelay  bool                   `json:"no_relay,omitempty"`
}

// localAddrs returns the addresses of the host's interfaces.
func (h Host) localAddrs() []netip.Addr {
	return append([]netip.Addr{h.LocalAddr()}, h.Reach.Addrs[:min(len(h.Reach.Addrs), maxAddrs)]...)
}

// nearness rates the chance that self reaches a peer's interface address without NAT: 2 in the
// same LAN, 1 in the same block of private addresses, as in the subnets of a VPC, and otherwise 0.
func nearness(self Host, addr netip.Addr) int {
	sameBlock := func(own netip.Addr) bool {
		return own.IsPrivate() && addr.IsPrivate() && own.AsSlice()[0] == addr.AsSlice()[0]
	}
	switch {
	case self.Local.Contains(addr):
		return 2
	case slices.ContainsFunc(self.localAddrs(), sameBlock):
		return 1
	}
	return 0
}

// endpoints returns where self may reach the peer's WireGuard, in order of preference: the nearest
// private address, and then the advertised one. It omits the families that self lacks.
func endpoints(self, peer Host) (all []netip.AddrPort) {
	local := peer.localAddrs()
	addrs := append([]netip.Addr{peer.Underlay}, local...)
	if best := slices.MaxFunc(local, func(a, b netip.Addr) int { return nearness(self, a) - nearness(self, b) }); nearness(self, best) > 0 {
		addrs = slices.Insert(addrs, 0, best)
	}
	for _, addr := range addrs {
		usable := slices.ContainsFunc(self.localAddrs(), func(own netip.Addr) bool { return own.BitLen() == addr.BitLen() })
		if at := netip.AddrPortFrom(addr, uint16(peer.WireGuard.Port)); usable && !slices.Contains(all, at) {
			all = append(all, at)
		}
	}
	return all
}

// wireGuardHosts converts the admitted records, which are in order of precedence.
func wireGuardHosts(self Host, admitted []Host) (local wireguard.Host, hosts []wireguard.Host) {
	convert := func(h Host) wireguard.Host {
		return wireguard.Host{
			ID: h.index(), Key: h.WireGuard.Key, Subnet: h.Subnet, Links: h.WireGuard.Links, MTU: h.MTU,
			Measures: h.Reach.Measures, Measured: h.Reach.Links, NoRelay: h.Reach.NoRelay,
		}
	}
	// All hosts must route by the same costs, so this one also uses what it has announced.
	if i := slices.IndexFunc(admitted, func(h Host) bool { return h.Name == self.Name }); i >= 0 {
		self.Reach.Measures, self.Reach.Links = admitted[i].Reach.Measures, admitted[i].Reach.Links
	}
	taken := map[netip.Prefix]bool{self.Subnet: true}
	for _, h := range peersOf(self, admitted) {
		if h.WireGuard == nil || taken[h.Subnet] {
			continue
		}
		taken[h.Subnet] = true
		w := convert(h)
		if h.Block().IsValid() && h.Named.Range == self.Named.Range {
			w.More = []netip.Prefix{h.Block()}
		}
		if w.Endpoints = endpoints(self, h); len(w.Endpoints) == 0 { // the peer may have a family that it does not announce
			w.Endpoints = []netip.AddrPort{netip.AddrPortFrom(h.Underlay, uint16(h.WireGuard.Port))}
		}
		w.Private = nearness(self, w.Endpoints[0].Addr()) > 0
		hosts = append(hosts, w)
	}
	return convert(self), hosts
}

// noteAbsences finds out whether the agent of a host that this one has a path to is down. That
// host would keep routing by the old costs; see wireguard.Router.Frozen.
func (d *daemon) noteAbsences(ctx context.Context, status client.Status) error {
	if d.self().WireGuard == nil || len(status.Members) == 1 && status.Members[client.MemberAlive] > 0 {
		d.agentAbsent.Store(false)
		return nil
	}
	members, err := d.Cluster.Members(ctx)
	if err != nil {
		return err
	}
	d.rosterMu.Lock()
	defer d.rosterMu.Unlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.agentAbsent.Store(slices.ContainsFunc(d.roster.Hosts, func(h Host) bool {
		_, reached := d.paths[h.index()]
		return reached && statusOf(h, members).Agent != client.MemberAlive
	}))
	return nil
}
