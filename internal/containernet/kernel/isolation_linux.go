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
func (k linux) Guard(ctx context.Context, h containernet.Host) (changes []string, err error) {
	var s steps
	s.guard(ctx, h)
	s.note("close the internal networks")(k.CloseInternal(h))
	s.note("redirect DNS")(dnsTable(h, nil).edit(ctx, chain.repairs)) // or queries would follow the default route
	return s.changes, errors.Join(s.errs...)
}

// Isolate implements containernet.Bridge. It also repairs the bridges, and makes exceptions for
// the network in the rules of the engine and of firewalld.
func (linux) Isolate(ctx context.Context, h containernet.Host) (changes []string, err error) {
	var s steps
	s.guard(ctx, h)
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
	_, egressErr := installEgressBlocks(nil)
	return errors.Join(err, policyErr, egressErr, removeFirewall(ctx, h))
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
	for _, bridge := range engineBridges(h) {
		rules = append(rules, fmt.Sprintf("-d %v/32 -i %s -j RETURN", containernet.DNSAddr, bridge))
	}
	rules = append(rules,
		// Since version 28, Docker drops packets for containers in this chain, unless they come from the bridge.
		fmt.Sprintf("-s %v -d %v -i %s -j ACCEPT", h.Network.Range, h.Subnet, tunnels),
		// The resolver serves only this host.
		fmt.Sprintf("-d %v/32 ! -i %s -j DROP", containernet.DNSAddr, ownDevices),
	)
	if named := h.Named.Range; named.IsValid() {
		rules = append(rules,
			fmt.Sprintf("! -s %v ! -i %s -j RETURN", named, namedBridges), // spares the host's other packets the rules below
			fmt.Sprintf("-s %v -i %s -j ACCEPT", named, tunnels))
		for _, s := range h.NamedSegments() {
			rules = append(rules, fmt.Sprintf("-s %v -i %s -j RETURN", s.Subnet, s.Bridge))
		}
		rules = append(rules, fmt.Sprintf("-i %s -j DROP", namedBridges))
		for _, block := range h.Blocks() {
			rules = append(rules, fmt.Sprintf("-s %v ! -i lo -j DROP", block))
		}
	}
	return table{"raw", []chain{{"PREROUTING", rules}}}
}

// barredFromVXLAN returns the devices from which containers could send VXLAN packets of their own,
// with any inner source. A host would accept them once they are masqueraded, or if the outer source
// is forged too.
func barredFromVXLAN(h containernet.Host) []string {
	if h.WireGuard != nil || !h.Block().IsValid() {
		return nil
	}
	return append([]string{ownDevices}, engineBridges(h)...)
}

// engineBridges returns patterns for the bridges of the engines' own networks. They are known by
// name, so that the rules cover future ones.
func engineBridges(h containernet.Host) []string {
	return slices.DeleteFunc([]string{"docker+", "br-+", "podman+", "cni+", "nerdctl+"}, func(pattern string) bool { return matches(pattern, h.Interface) })
}

func matches(pattern, device string) bool {
	return strings.HasPrefix(device, strings.TrimSuffix(pattern, "+"))
}

// OnEngineBridge implements System.
func (k linux) OnEngineBridge(h containernet.Host, addr netip.Addr) bool {
	route, err := k.Route(addr)
	return err == nil && route.Prefix.Bits() > 1 && slices.ContainsFunc(engineBridges(h), func(pattern string) bool { return matches(pattern, route.Device) })
}

func isolationTable(h containernet.Host, guarded []netip.Prefix) table {
	var forward []string
	for _, addr := range h.Quarantined { // not only new connections: a flow of UDP packets outlasts its container
		forward = append(forward, fmt.Sprintf("-d %v/32 -i %s -m conntrack --ctdir ORIGINAL -j DROP", addr, tunnels))
	}
	return table{"mangle", []chain{{"FORWARD", append(forward, separationRules(h)...)}, {"POSTROUTING", clearTextRules(h, guarded)}}}
}

// separationRules separate the named networks.
func separationRules(h containernet.Host) (rules []string) {
	if !h.Named.Range.IsValid() {
		return nil
	}
	for _, device := range barredFromVXLAN(h) {
		rules = append(rules, fmt.Sprintf("-i %s ! -o %[1]s -p udp -m udp --dport %d -j DROP", device, h.Network.Port))
	}
	rules = append(rules, "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN") // so the number of networks does not affect throughput
	segments := h.NamedSegments()
	for _, s := range segments {
		if s.Internal {
			rules = append(rules, fmt.Sprintf("! -d %v -i %s ! -o %[2]s -j DROP", h.Named.Range, s.Bridge), fmt.Sprintf("-i %s ! -o %s -j DROP", s.Bridge, ownDevices))
		}
	}
	rules = append(rules,
		fmt.Sprintf("! -i %s ! -o %[1]s -m conntrack --ctstate DNAT -j RETURN", tunnels),
		fmt.Sprintf("-i %s -o %[1]s -j RETURN", containernet.WireGuardName), // as a relay
	)
	for _, s := range segments {
		rules = append(rules, fmt.Sprintf("-i %s -o %[1]s -j RETURN", s.Bridge))
		for _, peer := range s.Peers {
			rules = append(rules,
				fmt.Sprintf("-d %v -i %s -o %s -j RETURN", peer, s.Bridge, tunnels),
				fmt.Sprintf("-s %v -i %s -o %s -j RETURN", peer, tunnels, s.Bridge))
		}
	}
	for _, block := range h.Blocks() {
		rules = append(rules, fmt.Sprintf("-d %v -j DROP", block))
	}
	for _, r := range reservedRanges(h) {
		rules = append(rules, fmt.Sprintf("-d %v -i %s -j DROP", r, ownDevices))
	}
	return append(rules, fmt.Sprintf("-s %v -d %v -j DROP", h.Named.Range, h.Network.Range))
}

// clearTextRules drop the packets for containers that a route would send anywhere but into WireGuard:
// all those for the guarded ranges, and those that containers send to the rest of their range.
func clearTextRules(h containernet.Host, guarded []netip.Prefix) []string {
	if h.WireGuard == nil {
		return nil
	}
	const fromContainers = "-s %v -d %v -m conntrack ! --ctstate DNAT -j DROP" // a published port may reply
	rules := []string{"-o lo -j RETURN", fmt.Sprintf("-o %s -j RETURN", ownDevices)}
	for _, r := range containernet.Subtract(h.Network.Range, h.AllowedRoutes()) {
		rules = append(rules, fmt.Sprintf(fromContainers, h.Subnet, r))
	}
	for _, r := range reservedRanges(h) { // a connection can outlive the block of its peer
		rules = append(rules, fmt.Sprintf(fromContainers, h.Block(), r))
	}
	for _, r := range guarded {
		rules = append(rules, fmt.Sprintf("-d %v -j DROP", r))
	}
	return rules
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
