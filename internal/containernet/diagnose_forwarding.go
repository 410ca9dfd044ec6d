package containernet

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/internal/model/problem"
)

// The probes in this file use TCP, because engines and firewalls that drop connections often let pings pass.

// maxConnections bounds how many TCP probes are under way at once.
const maxConnections = maxConcurrentPeers * maxProbedContainers

func (p *containerProbe) connect(from Attachment, to netip.Addr) (answered bool, err error) {
	p.connections <- struct{}{}
	defer func() { <-p.connections }()
	return p.Connect(from, to)
}

// silent reports whether there are targets, and none of them answers.
func (p *containerProbe) silent(from Attachment, targets []netip.Addr) (bool, error) {
	ignored, err := selectWhere(targets, func(ip netip.Addr) (bool, error) {
		answered, err := p.connect(from, ip)
		return !answered, err
	})
	return len(targets) > 0 && len(ignored) == len(targets), err
}

// targetsIn returns the first few containers in a subnet.
func targetsIn(subnet netip.Prefix, containers []netip.Addr) (targets []netip.Addr) {
	for _, ip := range containers {
		if subnet.Contains(ip) && len(targets) < maxProbedContainers {
			targets = append(targets, ip)
		}
	}
	return targets
}

// probeNeighbors chooses the source of each network's probes, and connects from it to other containers of this host.
func (p *containerProbe) probeNeighbors(r *Report, usable []Attachment) error {
	var mu sync.Mutex // protects r and p.sources
	_, err := selectWhere(p.self.Segments(), func(s Segment) (bool, error) {
		members := slices.DeleteFunc(slices.Clone(usable), func(a Attachment) bool { return !s.Subnet.Contains(a.Addr) })
		if len(members) == 0 {
			return false, nil
		}
		// A neighbor that ignores even its host has a firewall of its own.
		neighbors, err := selectWhere(members[1:min(len(members), 1+maxProbedContainers)], func(a Attachment) (bool, error) { return p.connect(Attachment{}, a.Addr) })
		if err != nil {
			return false, err
		}
		var targets []netip.Addr
		for _, a := range neighbors {
			targets = append(targets, a.Addr)
		}
		cutOff, err := p.silent(members[0], targets)
		mu.Lock()
		defer mu.Unlock()
		if p.sources[s.Name] = members[0]; cutOff {
			r.add(problem.NetForward, fmt.Sprintf("%s cannot connect to %s on the same host", p.describe(members[:1]), p.describe(neighbors)),
				"look for a rule that drops packets from "+s.Bridge+" to "+s.Bridge+" in 'iptables -S' and 'nft list ruleset'")
		}
		return false, err
	})
	return err
}

// probePeer connects to some of the containers of a peer that answers through the tunnel, on each
// network that both hosts have. It sets peer.Untested.
func (p *containerProbe) probePeer(r *Report, peer *HostStatus, containers []netip.Addr) (problem.Problem, error) {
	shared := targetsIn(peer.Subnet, containers)
	if found, err := p.probeShared(peer.Host, shared); err != nil || found.Code != "" {
		return found, err
	} else if len(shared) == 0 {
		peer.Untested = append(peer.Untested, NetworkName)
	}
	if r.relayLacksNamed(p.self, *peer) { // checkRelays has reported that
		return problem.Problem{}, nil
	}
	targets := map[string][]netip.Addr{}
	for _, b := range peer.Named.Networks {
		if there := targetsIn(peer.subnetOf(b), containers); len(there) > 0 && p.sources[b.Name].Addr.IsValid() {
			targets[b.Name] = there
		} else {
			peer.Untested = append(peer.Untested, b.Name)
		}
	}
	slices.Sort(peer.Untested)
	failed, err := selectWhere(slices.Sorted(maps.Keys(targets)), func(network string) (bool, error) { return p.silent(p.sources[network], targets[network]) })
	if len(failed) == 0 {
		return problem.Problem{}, err
	}
	return hostProblem(problem.NetForward, peer.Name,
		fmt.Sprintf("%s answers through the tunnel, but on %s, its containers do not answer those of %s over TCP: a FORWARD policy or rule on one of the two hosts probably drops the packets",
			peer.Name, describeNetworks(failed), p.self.Name),
		fmt.Sprintf("on both hosts, look for a rule that drops packets between %v and %v in 'iptables -S', especially in DOCKER-USER, and in 'nft list ruleset'",
			p.sources[failed[0]].Addr, targets[failed[0]][0])), err
}

// probeShared is probePeer for the shared network, on which the host's own probes can locate the fault.
func (p *containerProbe) probeShared(peer Host, there []netip.Addr) (problem.Problem, error) {
	source := p.sources[NetworkName]
	if failed, err := p.silent(source, there); !failed {
		return problem.Problem{}, err
	}
	if source.Addr.IsValid() {
		if failed, err := p.silent(Attachment{}, there); !failed {
			return hostProblem(problem.NetForward, peer.Name,
				fmt.Sprintf("%s reaches the containers of %s, but %s does not: a FORWARD policy or rule on %[1]s, or one for this address on %[2]s, drops the packets",
					p.self.Name, peer.Name, p.describe([]Attachment{source})),
				"look for that rule in 'iptables -S' and 'nft list ruleset'"), err
		}
	}
	return hostProblem(problem.NetForward, peer.Name,
		fmt.Sprintf("%s answers through the tunnel, but its container at %v does not answer over TCP: a FORWARD policy or rule on %[1]s probably drops the packets", peer.Name, there[0]),
		fmt.Sprintf("run 'meshkv net status' on %s, which names the chain", peer.Name)), nil
}

// noteUntested adds one note for each set of networks that was not tested with some peers.
func (r *Report) noteUntested(reason string) {
	peers := map[string][]string{}
	for _, h := range r.Hosts {
		if len(h.Untested) > 0 {
			networks := describeNetworks(h.Untested)
			peers[networks] = append(peers[networks], h.Name)
		}
	}
	for _, networks := range slices.Sorted(maps.Keys(peers)) {
		r.Notes = append(r.Notes, fmt.Sprintf("not tested with %s: %s; %s", strings.Join(peers[networks], ", "), networks, reason))
	}
}

func describeNetworks(names []string) string {
	if len(names) == 1 {
		return "the network " + names[0]
	}
	return "the networks " + strings.Join(names, ", ")
}
