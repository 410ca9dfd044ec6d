package containernet

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// The kinds of [Path].
const (
	PathLAN    = "lan"
	PathPublic = "public"
	PathRelay  = "relay"
)

// A Path is the way in which the probing host reaches a peer.
type Path struct {
	Kind     string         `json:"kind"`
	Endpoint netip.AddrPort `json:"endpoint"`        // to which this host sends the peer's packets
	Relay    string         `json:"relay,omitempty"` // the first relay
}

// findPaths sets the path of each peer, given the entries of the WireGuard device.
func (r *Report) findPaths(self Host, peers []wireguard.Peer) {
	for i := range r.Hosts {
		h := &r.Hosts[i]
		path := Path{Kind: PathPublic, Endpoint: netip.AddrPortFrom(h.Underlay, uint16(self.Network.Port))}
		if self.WireGuard != nil {
			at := slices.IndexFunc(peers, func(p wireguard.Peer) bool { return slices.Contains(p.Subnets, h.Subnet) })
			if h.admitted = at >= 0; !h.admitted || !peers[at].Established {
				continue
			}
			path.Endpoint = peers[at].Endpoint
			for _, hop := range r.Hosts {
				if hop.Name != h.Name && hop.WireGuard != nil && hop.WireGuard.Key == peers[at].Key {
					path.Kind, path.Relay = PathRelay, hop.Name
				}
			}
		}
		if addr := path.Endpoint.Addr(); path.Relay == "" && addr == h.LocalAddr() && (addr.IsPrivate() || self.Local.Contains(addr)) {
			path.Kind = PathLAN
		}
		if h.Name != self.Name {
			h.Path = &path
		}
	}
}

// tunnelProblem explains why a live peer does not answer through the tunnel.
func tunnelProblem(self, peer HostStatus) problem.Problem {
	const useWireGuard = "meshkv net init %v --tunnel wireguard"
	found := func(code problem.Code, cause, fix string) problem.Problem {
		return hostProblem(code, peer.Name, cause, fix)
	}
	switch ours, theirs := self.tunnel(), peer.tunnel(); {
	case ours.Kind != theirs.Kind:
		return found(problem.NetWireGuard, fmt.Sprintf("%s uses %s, but %s uses %s", peer.Name, theirs.Kind, self.Name, ours.Kind),
			fmt.Sprintf("check that both run 'meshkv net run' of version 0.4 or later, and repeat '"+useWireGuard+"'", self.Network.Range))
	case ours.Kind == WireGuard && !peer.admitted:
		return found(problem.NetWireGuard, fmt.Sprintf("%s has not accepted the key of %s: that host was revoked, or its record is not validly signed or claims another host's subnet", self.Name, peer.Name),
			fmt.Sprintf("'journalctl -u meshkv-net' on %s has the reason. Start 'meshkv net run' on %s, which signs its record again; if it was revoked, free its subnet: meshkv force-leave %[2]s", self.Name, peer.Name))
	case ours.Kind == WireGuard && peer.Path != nil && peer.Path.Relay != "":
		return found(problem.NetWireGuard, fmt.Sprintf("%s is up, but does not answer through the relay %s", peer.Name, peer.Path.Relay),
			fmt.Sprintf("run 'meshkv net status' on %s and on %s", peer.Path.Relay, peer.Name))
	case ours.Kind == WireGuard:
		return found(problem.NetWireGuard,
			fmt.Sprintf("%s is up, but does not answer through the tunnel: WireGuard (UDP %d) passes neither between %v and %v, nor through a relay", peer.Name, theirs.Port, self.Underlay, peer.Underlay),
			fmt.Sprintf("allow UDP port %d at one of the two hosts, or at a third host of the network that both can reach, and check that 'meshkv net run' is running on %s", theirs.Port, peer.Name))
	}
	for _, h := range []HostStatus{peer, self} {
		if h.connection != "" {
			return found(problem.NetVXLAN, fmt.Sprintf("%s is up, but does not answer through the tunnel: %s is behind NAT or a gateway, which VXLAN cannot cross", peer.Name, h.Name),
				fmt.Sprintf("switch to WireGuard: "+useWireGuard, self.Network.Range))
		}
	}
	return found(problem.NetVXLAN,
		fmt.Sprintf("%s is up, but does not answer through the tunnel: the VXLAN port (UDP %d) is probably blocked between %v and %v", peer.Name, self.Network.Port, self.Underlay, peer.Underlay),
		fmt.Sprintf("allow UDP port %d in both directions, and check that 'meshkv net run' is running on %s; if there is NAT between the hosts, use '"+useWireGuard+"', or pass --vxlan-from any if it rewrites only source addresses", self.Network.Port, peer.Name, self.Network.Range))
}

// statusOf combines a record with what the agent knows of its node.
func statusOf(h Host, members []client.Member) HostStatus {
	s := HostStatus{Host: h, Agent: "unknown"}
	if i := slices.IndexFunc(members, func(m client.Member) bool { return m.Name == h.Name }); i >= 0 {
		s.Agent, s.connection = members[i].Status, members[i].Connection
	}
	s.Attestation.Certificate, s.Attestation.Signature = nil, nil // of no use to a reader
	return s
}
