package containernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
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
			if at < 0 {
				continue
			} else if h.peer = &peers[at]; !h.peer.Established {
				continue
			}
			path.Endpoint = peers[at].Endpoint
			for _, hop := range r.Hosts {
				if hop.Name != h.Name && hop.WireGuard != nil && hop.WireGuard.Key == peers[at].Key {
					path.Kind, path.Relay = PathRelay, hop.Name
				}
			}
		}
		if addr := path.Endpoint.Addr(); path.Relay == "" && slices.Contains(h.localAddrs(), addr) && (addr.IsPrivate() || self.Local.Contains(addr)) {
			path.Kind = PathLAN
		}
		if h.Name != self.Name {
			h.Path = &path
		}
	}
}

const (
	smallProbe = 64 // bytes
	// A path is tested with smallProbes small packets, and counts as lossy if it loses minLost of them.
	smallProbes, minLost = 40, 4
	// sizedProbes is the number of packets of each larger size.
	sizedProbes = 3
	// mtuResolution is the precision, in bytes, to which the path MTU is measured. Each round of
	// that measurement tries mtuCandidates sizes.
	mtuResolution, mtuCandidates = 8, 15
	// agentQueryTimeout is how long the agent of a silent host has to answer.
	agentQueryTimeout = 3 * time.Second
)

// A tunnelProbe collects evidence about the tunnel from one host to its peers, and names a cause
// only if the evidence shows it. It is safe for concurrent use.
type tunnelProbe struct {
	Prober
	agent       client.Caller // nil if it is down
	self        HostStatus
	deviceError string // the last one of the WireGuard device
}

// examine probes the peer, and sets its round trip and loss. It returns the zero Problem if there is none.
func (t tunnelProbe) examine(ctx context.Context, peer *HostStatus) (none problem.Problem, err error) {
	var route Route        // finally that of the subnet
	var block netip.Prefix // if this host routes it
	if peer.Named.Range == t.self.Named.Range && !peer.Removed && (t.self.WireGuard == nil || peer.peer != nil) {
		block = peer.Block()
	}
	for _, p := range [][2]netip.Prefix{{block, peer.Named.Range}, {peer.Subnet, peer.Network.Range}} {
		addresses, within := p[0], p[1]
		if !addresses.IsValid() {
			continue
		} else if route, err = t.Route(addresses.Addr()); err != nil {
			return none, err
		}
		// During a switch, either device may carry the packets. Without a route, the peer is not admitted.
		ours := route.Device == TunnelName || route.Device == WireGuardName
		if !ours && route.Device != "" {
			return t.diverted(peer, route, within), nil
		}
	}
	if p := t.clone(peer); p.Code != "" {
		return p, nil
	}
	small, err := t.Ping(ctx, peer.TunnelAddr(), slices.Repeat([]int{smallProbe}, smallProbes))
	if err != nil {
		return none, err
	}
	// A path that has just come up, or gone down, loses a run of probes at one end. A second series tells.
	if lost := smallProbes - len(answered(small)); lost >= minLost && lost < smallProbes && min(small[0], small[smallProbes-1]) == 0 {
		if small, err = t.Ping(ctx, peer.TunnelAddr(), slices.Repeat([]int{smallProbe}, smallProbes)); err != nil {
			return none, err
		}
	}
	lost := smallProbes - len(answered(small))
	if peer.Loss = float64(lost) / smallProbes; lost == smallProbes {
		return t.silence(ctx, peer, route), nil
	} else if lost >= minLost {
		return hostProblem(problem.NetLoss, peer.Name, fmt.Sprintf("the path to %s loses packets: %d of %d probes got no reply, %s", peer.Name, lost, smallProbes, peer.describePath()),
			fmt.Sprintf("look for congestion, a weak radio link or a rate limit between the hosts, for example with 'mtr %v'", peer.Underlay)), nil
	}
	mtu := min(t.self.MTU, peer.MTU, cmp.Or(route.MTU, MaxMTU))
	full, err := t.Ping(ctx, peer.TunnelAddr(), slices.Repeat([]int{mtu}, sizedProbes))
	if full = answered(full); err != nil {
		return none, err
	} else if len(full) == 0 {
		return t.blackHole(ctx, peer, mtu)
	}
	peer.RTT = float64(slices.Min(full).Microseconds()) / 1000
	return none, nil
}

func answered(rtts []time.Duration) []time.Duration {
	return slices.DeleteFunc(slices.Clone(rtts), func(rtt time.Duration) bool { return rtt == 0 })
}

func (h *HostStatus) describePath() string {
	switch {
	case h.Path == nil:
		return "on a path that is changing"
	case h.Path.Relay != "":
		return "through the relay " + h.Path.Relay
	}
	return "at " + h.Path.Endpoint.String()
}

// diverted describes a route that keeps the peer's packets out of the tunnel. They are
// for an address in the range all.
func (t tunnelProbe) diverted(peer *HostStatus, r Route, all netip.Prefix) problem.Problem {
	if r.Rule != "" {
		return hostProblem(problem.NetRoute, peer.Name,
			fmt.Sprintf("on %s, the routing rule '%s' sends the packets for %s to %s instead of the tunnel", t.self.Name, r.Rule, peer.Name, r.Device),
			fmt.Sprintf("such a rule usually belongs to a VPN; exclude %v from the VPN, or run 'ip rule add pref 1 to %[1]v lookup main'", all))
	}
	return hostProblem(problem.NetRoute, peer.Name,
		fmt.Sprintf("on %s, the route to %v on %s overlaps the range %v, and takes the packets for %s", t.self.Name, r.Prefix, r.Device, all, peer.Name),
		"remove that route, or give its network or this one another range; k3s, for example, uses 10.42.0.0/16")
}

// clone reports the peer's key, or this host's, if the other end receives it from two machines.
func (t tunnelProbe) clone(peer *HostStatus) problem.Problem {
	for _, pair := range [][2]Host{{t.self.Host, peer.Host}, {peer.Host, t.self.Host}} {
		witness, cloned := pair[0], pair[1]
		if at := witness.Reach.Links.To(cloned.index()).Rivals; len(at) == 2 {
			return hostProblem(problem.NetClone, peer.Name,
				fmt.Sprintf("two machines use the WireGuard key of %s: %s receives it alternately from %v and %v, and loses packets", cloned.Name, witness.Name, at[0], at[1]),
				"one is probably a clone; on that machine, "+cloneAction)
		}
	}
	return problem.Problem{}
}

// blackHole measures the largest packet that reaches the peer, given a size that does not.
func (t tunnelProbe) blackHole(ctx context.Context, peer *HostStatus, mtu int) (problem.Problem, error) {
	passes := smallProbe
	for fails := mtu; fails-passes > mtuResolution; {
		step := (fails - passes + mtuCandidates) / (mtuCandidates + 1)
		var sizes []int
		for size := passes + step; size < fails; size += step {
			sizes = append(sizes, size, size)
		}
		rtts, err := t.Ping(ctx, peer.TunnelAddr(), sizes)
		if err != nil {
			return problem.Problem{}, err
		}
		for i, rtt := range rtts {
			if rtt > 0 {
				passes = sizes[i]
			}
		}
		fails = min(fails, passes+step)
	}
	fix := fmt.Sprintf("raise the MTU between %v and %v to %d, or use 'meshkv net run --mtu %d' on one of the two hosts", t.self.Underlay, peer.Underlay, mtu+vxlan.Overhead, passes)
	if t.self.WireGuard != nil {
		fix = fmt.Sprintf("'meshkv net run' lowers the MTU of this route within about a minute; if the problem stays, run 'meshkv net status' on %s and on any relay", peer.Name)
	}
	return hostProblem(problem.NetMTU, peer.Name, fmt.Sprintf("wrong MTU: packets of %d bytes reach %s, but those of %d bytes do not", passes, peer.Name, mtu), fix), nil
}

// askAgent sends a request to the peer's agent, because the member list lags behind a host that
// has just gone to sleep. Both results are false if the local agent cannot tell.
func (t tunnelProbe) askAgent(ctx context.Context, peer *HostStatus) (up, silent bool) {
	if t.agent == nil {
		return false, false
	}
	ctx, cancel := context.WithTimeout(ctx, agentQueryTimeout)
	defer cancel()
	_, err := t.agent.Call(ctx, &client.Call{Op: client.OpStatus, Member: peer.Name})
	return err == nil, errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrTimeout) || errors.Is(err, context.DeadlineExceeded)
}

// silence explains why no probe of a peer was answered, given the route to its subnet.
func (t tunnelProbe) silence(ctx context.Context, peer *HostStatus, route Route) problem.Problem {
	const useWireGuard = "meshkv net init %v --tunnel wireguard"
	self := t.self
	found := func(code problem.Code, cause, fix string) problem.Problem {
		return hostProblem(code, peer.Name, cause, fix)
	}
	if peer.Removed || t.agent != nil && peer.Agent != client.MemberAlive {
		return hostDown(*peer)
	}
	up, silent := t.askAgent(ctx, peer)
	switch ours, theirs := self.tunnel(), peer.tunnel(); {
	case silent:
		return found(problem.NetHost, fmt.Sprintf("neither the tunnel nor the agent of %s answers, so the host is asleep, off or cut off", peer.Name), "wake or start the host, or repair the network to it")
	case ours.Kind != theirs.Kind:
		return found(problem.NetWireGuard, fmt.Sprintf("%s uses %s, but %s uses %s", peer.Name, theirs.Kind, self.Name, ours.Kind),
			fmt.Sprintf("check that both run 'meshkv net run' of version 0.4 or later, and repeat '"+useWireGuard+"'", self.Network.Range))
	case ours.Kind == WireGuard && peer.peer == nil:
		return found(problem.NetWireGuard, fmt.Sprintf("%s has not accepted the key of %s: that host was revoked, or its record is not validly signed or claims another host's subnet", self.Name, peer.Name),
			fmt.Sprintf("'journalctl -u meshkv-net' on %s has the reason. Start 'meshkv net run' on %s, which signs its record again; if it was revoked, free its subnet: meshkv force-leave %[2]s", self.Name, peer.Name))
	case ours.Kind == WireGuard && self.Underlay.Is6() && !peer.Reach.Measures:
		return found(problem.NetWireGuard, fmt.Sprintf("%s runs version 0.4, which ignores %s because that host has only IPv6", peer.Name, self.Name), "upgrade "+peer.Name)
	case route.Device == "":
		return found(problem.NetRoute, fmt.Sprintf("%s has no route to %v, or one that rejects the packets for %s", self.Name, peer.Subnet, peer.Name),
			fmt.Sprintf("check that 'meshkv net run' is running, and look in 'ip rule' and 'ip route show table all' for a blackhole, unreachable or prohibit entry that covers %v", peer.Subnet))
	case !up:
		return t.unknown(peer, "its agent could not be asked")
	case ours.Kind == WireGuard && peer.Path != nil && peer.Path.Relay != "":
		return found(problem.NetWireGuard, fmt.Sprintf("%s is up, but does not answer through the relay %s", peer.Name, peer.Path.Relay),
			fmt.Sprintf("run 'meshkv net status' on %s and on %s", peer.Path.Relay, peer.Name))
	case ours.Kind == WireGuard && peer.peer.Established:
		return t.unknown(peer, "its agent answers")
	case ours.Kind == WireGuard && peer.peer.Received > 0:
		return found(problem.NetWireGuard,
			fmt.Sprintf("packets pass in one direction only: those of %s arrive from %v, but no WireGuard handshake with it completes%s", peer.Name, peer.peer.Endpoint, t.describeError()),
			fmt.Sprintf("allow UDP port %d into %s, and out of %s", theirs.Port, peer.Name, self.Name))
	case ours.Kind == WireGuard && len(endpoints(self.Host, peer.Host)) == 0:
		return found(problem.NetWireGuard, fmt.Sprintf("%s has only %v and %s has only %v, and no relay connects them", self.Name, self.Underlay, peer.Name, peer.Underlay),
			"add a host that has both IPv4 and IPv6")
	case ours.Kind == WireGuard:
		return found(problem.NetWireGuard,
			fmt.Sprintf("the agent of %s answers, but no WireGuard handshake at %v does, and no relay reaches the host%s", peer.Name, endpoints(self.Host, peer.Host), t.describeError()),
			fmt.Sprintf("check that 'meshkv net run' is running on %s, and allow UDP port %d at one of the two hosts, or at a third host of the network that both can reach", peer.Name, theirs.Port))
	}
	for _, h := range []HostStatus{*peer, self} {
		if h.connection != "" {
			return found(problem.NetVXLAN, fmt.Sprintf("%s is up, but does not answer through the tunnel: %s is behind NAT or a gateway, which VXLAN cannot cross", peer.Name, h.Name),
				fmt.Sprintf("switch to WireGuard: "+useWireGuard, self.Network.Range))
		}
	}
	return found(problem.NetVXLAN,
		fmt.Sprintf("%s is up, but does not answer through the tunnel: the VXLAN port (UDP %d) returns nothing between %v and %v, although the agents reach each other and this host routes to the tunnel", peer.Name, self.Network.Port, self.Underlay, peer.Underlay),
		fmt.Sprintf("run 'meshkv net status' on %s. If that names no other cause, allow UDP port %d in both directions; if there is NAT between the hosts, use '"+useWireGuard+"', or pass --vxlan-from any if it rewrites only source addresses", peer.Name, self.Network.Port, self.Network.Range))
}

// unknown lists the evidence about a silent peer that fits no known cause.
func (t tunnelProbe) unknown(peer *HostStatus, agent string) problem.Problem {
	evidence := agent + ", and this host routes to the tunnel"
	if p := peer.peer; p != nil && p.Established {
		evidence += fmt.Sprintf("; WireGuard has received %d bytes from %v, so its port was open", p.Received, p.Endpoint)
	}
	return hostProblem(problem.NetUnknown, peer.Name, fmt.Sprintf("%s answers none of %d probes, and the cause is unknown: %s%s", peer.Name, smallProbes, evidence, t.describeError()),
		fmt.Sprintf("run 'meshkv net status' on %s, which checks its routes and its firewall", peer.Name))
}

func (t tunnelProbe) describeError() string {
	if t.deviceError == "" {
		return ""
	}
	return "; the last error of WireGuard was: " + t.deviceError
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
