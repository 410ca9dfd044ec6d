package kernel

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/containernet"
)

// The named networks are isolated twice, because other programs can disable either mechanism while
// the daemon is down. A reload of the firewall deletes the rules in this file, and a VPN can put its
// routing rule before those in policy_linux.go.
//
// The rules that drop packets are in the tables raw and mangle. In the table filter, an engine
// that starts or creates a network puts its own rules first, and Docker's accept the packets.

const (
	// tunnelPrefix starts the name of every tunnel device.
	tunnelPrefix = "meshkv-"

	// Patterns of iptables for devices.
	tunnels      = tunnelPrefix + "+"
	namedBridges = containernet.NamedBridgePrefix + "+"
	ownDevices   = "meshkv+" // the tunnels and all bridges
)

// steps collects the results of repairs.
type steps struct {
	changes []string
	errs    []error
}

// note returns a function that takes the result of one repair.
func (s *steps) note(what string) func(changed bool, err error) {
	return func(changed bool, err error) {
		if err != nil {
			s.errs = append(s.errs, fmt.Errorf("%s: %w", what, err))
		} else if changed {
			s.changes = append(s.changes, what)
		}
	}
}

func (s *steps) guard(ctx context.Context, h containernet.Host) {
	named := h.Block().IsValid()
	edit := table.editIfPresent
	if named {
		edit = table.edit
	}
	guarded, err := guardedRanges(h)
	s.note("list the routes")(false, err)
	s.note("install the routing rules")(configurePolicy(h, guarded))
	s.note("install the raw rules")(edit(rawTable(h), ctx, chain.repairs))
	s.note("install the mangle rules")(edit(isolationTable(h, guarded), ctx, chain.repairs, markPublished.appendIf(named)))
	for _, t := range tablesFor(h) {
		s.note("install the " + t.name + " rules")(t.edit(ctx, chain.repairs))
	}
}

// Guard implements System.
func (linux) Guard(ctx context.Context, h containernet.Host) (changes []string, err error) {
	var s steps
	s.guard(ctx, h)
	return s.changes, errors.Join(s.errs...)
}

// Isolate implements containernet.Bridge. It also repairs the bridges, and makes exceptions for
// the network in the rules of the engine and of firewalld.
func (linux) Isolate(ctx context.Context, h containernet.Host) (changes []string, err error) {
	var s steps
	s.guard(ctx, h)
	s.note("route the ranges to the tunnel")(routeToTunnel(h))
	s.note("repair the bridges")(repairBridges(h))
	s.note("free the addresses of ended containers")(freeReservations(ctx, h))
	s.note("install the fallback rules")(fallbackTable(h).edit(ctx, chain.appendMissing, namedFallback.appendIf(h.Block().IsValid())))
	s.note("install the nftables rules")(configureNFT(ctx, h))
	s.note("redirect DNS")(redirectDNS(ctx, h))
	s.note("add the network to firewalld's trusted zone")(trustInFirewalld(ctx, h))
	return s.changes, errors.Join(s.errs...)
}

// removeIsolation undoes Isolate.
func removeIsolation(ctx context.Context, h containernet.Host) error {
	links, err := listLinks()
	if h.Runtime == containernet.CNI {
		err = errors.Join(err, removeNamedBridges(links, nil))
	}
	_, policyErr := policy{}.install()
	return errors.Join(err, policyErr, removeFirewall(ctx, h))
}

func removeFirewall(ctx context.Context, h containernet.Host) error {
	var s steps
	remove := s.note("remove the firewall rules")
	for _, t := range append(tablesFor(h), dnsTable(h, nil)) {
		remove(t.edit(ctx, chain.removal))
	}
	remove(rawTable(h).editIfPresent(ctx, chain.removal))
	remove(isolationTable(h, nil).editIfPresent(ctx, chain.removal, markPublished.deletePresent))
	remove(fallbackTable(h).edit(ctx, chain.deletePresent, namedFallback.deletePresent))
	remove(editNFT(ctx, h, deleteNFTTable))
	remove(false, distrustInFirewalld(ctx, h))
	return errors.Join(s.errs...)
}

// rawTable checks source addresses, before connection tracking can match a forged packet.
func rawTable(h containernet.Host) table {
	var rules []string
	for _, device := range barredFromVXLAN(h) { // for this host, also as a broadcast
		rules = append(rules, fmt.Sprintf("-i %s -p udp -m udp --dport %d -m addrtype ! --dst-type UNICAST -j DROP", device, h.Network.Port))
	}
	rules = append(rules,
		// Since version 28, Docker drops packets for containers in this chain, unless they come from the bridge.
		fmt.Sprintf("-s %v -d %v -i %s -j ACCEPT", h.Network.Range, h.Subnet, tunnels),
		// A container that is still misrouted must repeat its query. With an answer, it
		// would open a connection from the wrong address, and wait for that to time out.
		fmt.Sprintf("-d %v/32 ! -i %s -j DROP", containernet.DNSAddr, ownDevices),
	)
	if named := h.Named.Range; named.IsValid() {
		rules = append(rules,
			fmt.Sprintf("! -s %v ! -i %s -j RETURN", named, namedBridges), // spares the host's other packets the rules below
			fmt.Sprintf("-s %v -i %s -j ACCEPT", named, tunnels))
		for _, s := range h.NamedSegments() {
			rules = append(rules, fmt.Sprintf("-s %v -i %s -j RETURN", s.Subnet, s.Bridge))
		}
		rules = append(rules, fmt.Sprintf("-i %s -j DROP", namedBridges), fmt.Sprintf("-s %v ! -i lo -j DROP", named))
	}
	return table{"raw", []chain{{"PREROUTING", rules}}}
}

// barredFromVXLAN returns the devices from which containers could send VXLAN packets of their own,
// with any inner source. A host would accept them once they are masqueraded, or if the outer source
// is forged too. The engines' bridges are known by name, so that the rules cover future ones.
func barredFromVXLAN(h containernet.Host) []string {
	if h.WireGuard != nil || !h.Block().IsValid() {
		return nil
	}
	return slices.DeleteFunc([]string{ownDevices, "docker+", "br-+", "podman+", "cni+", "nerdctl+"}, func(pattern string) bool {
		return strings.HasPrefix(h.Interface, strings.TrimSuffix(pattern, "+"))
	})
}

// isolationTable separates the named networks. With WireGuard, it also drops the packets for
// containers that a route would send anywhere but into the tunnel: all those for the guarded
// ranges, and those that containers send to the rest of the range.
func isolationTable(h containernet.Host, guarded []netip.Prefix) table {
	var forward, leaving []string
	if named := h.Named.Range; named.IsValid() {
		for _, device := range barredFromVXLAN(h) {
			forward = append(forward, fmt.Sprintf("-i %s ! -o %[1]s -p udp -m udp --dport %d -j DROP", device, h.Network.Port))
		}
		forward = append(forward,
			"-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN", // so the number of networks does not affect throughput
			fmt.Sprintf("! -i %s ! -o %[1]s -m conntrack --ctstate DNAT -j RETURN", tunnels),
			fmt.Sprintf("-i %s -o %[1]s -j RETURN", containernet.WireGuardName), // as a relay
		)
		for _, s := range h.NamedSegments() {
			forward = append(forward, fmt.Sprintf("-i %s -o %[1]s -j RETURN", s.Bridge))
			for _, peer := range s.Peers {
				forward = append(forward,
					fmt.Sprintf("-d %v -i %s -o %s -j RETURN", peer, s.Bridge, tunnels),
					fmt.Sprintf("-s %v -i %s -o %s -j RETURN", peer, tunnels, s.Bridge))
			}
		}
		forward = append(forward, fmt.Sprintf("-d %v -j DROP", named), fmt.Sprintf("-s %v -d %v -j DROP", named, h.Network.Range))
	}
	if h.WireGuard != nil {
		leaving = []string{
			"-o lo -j RETURN", fmt.Sprintf("-o %s -j RETURN", ownDevices),
			fmt.Sprintf("-s %v -d %v -m conntrack ! --ctstate DNAT -j DROP", h.Subnet, h.Network.Range), // a published port may reply
		}
		for _, r := range guarded {
			leaving = append(leaving, fmt.Sprintf("-d %v -j DROP", r))
		}
	}
	return table{"mangle", []chain{{"FORWARD", forward}, {"POSTROUTING", leaving}}}
}

// rangesOf returns the addresses of all containers.
func rangesOf(h containernet.Host) []netip.Prefix {
	if h.Named.Range.IsValid() {
		return []netip.Prefix{h.Network.Range, h.Named.Range}
	}
	return []netip.Prefix{h.Network.Range}
}

// markPublished marks the packets between a container and a port that another one publishes on
// this host, so that the routing rules let them pass. The first packet is not yet translated here.
var markPublished = chain{"PREROUTING", []string{
	markRule(containernet.BridgeName, "-m addrtype --dst-type LOCAL"), markRule(containernet.BridgeName, "-m conntrack --ctstate DNAT"),
	markRule(namedBridges, "-m addrtype --dst-type LOCAL"), markRule(namedBridges, "-m conntrack --ctstate DNAT"),
}}

func markRule(bridge, match string) string {
	return fmt.Sprintf("-i %s %s -j MARK --set-xmark %#x/%#[3]x", bridge, match, publishedMark)
}
