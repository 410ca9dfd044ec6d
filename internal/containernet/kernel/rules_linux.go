package kernel

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/containernet"
)

// A chain is one of the network's iptables chains. A built-in chain jumps to it.
type chain struct {
	parent string
	rules  []string // as "iptables -S" prints them, so that they can be compared as text
}

func (c chain) name() string { return "MESHKV-" + c.parent }

// A table holds the network's chains in one iptables table.
type table struct {
	name   string
	chains []chain
}

// tablesFor returns the firewall rules of h.
//
// The rules use iptables rather than nftables because Docker sets the policy of
// iptables' FORWARD chain to DROP, which a rule in another table cannot override.
func tablesFor(h containernet.Host) []table {
	const tunnel, bridge = tunnelPrefix + "+", containernet.BridgeName
	all, own := h.Network.Range, h.Subnet
	forward := []string{
		fmt.Sprintf("-s %v -i %s -o %s -j ACCEPT", all, tunnel, bridge),
		fmt.Sprintf("-s %v -i %s -o %s -j ACCEPT", own, bridge, tunnel),
		fmt.Sprintf("-s %v -d %[1]v -i %s -o %[2]s -j ACCEPT", all, containernet.WireGuardName), // as a relay
	}
	input := append(acceptDNS(h, h.Gateway(), bridge), fmt.Sprintf("-d %v/32 -i %s -p icmp -j ACCEPT", h.TunnelAddr(), tunnel)) // probes
	for _, other := range engineBridges(h) {
		input = append(input, acceptDNS(h, h.TunnelAddr(), other)...)
	}
	source := []string{
		fmt.Sprintf("-s %v -o %s -j ACCEPT", own, tunnel), // skips the engine's masquerading
		fmt.Sprintf("-s %v ! -d %v ! -o %s -j MASQUERADE", own, all, bridge),
		// podman's own resolver forwards queries from the host, and ours answers only addresses of the range.
		fmt.Sprintf("-o lo -m conntrack --ctorigdst %v -j SNAT --to-source %v", containernet.DNSAddr, h.Gateway()),
	}
	named, block := h.Named.Range, h.Block()
	if block.IsValid() {
		forward = append(forward, fmt.Sprintf("-s %v -d %[1]v -i %s -o %[2]s -j ACCEPT", named, ownDevices)) // what isolationTable has let pass
		input = slices.Concat([]string{fmt.Sprintf("-s %v -i %s -j DROP", named, tunnel)}, input, acceptDNS(h, h.TunnelAddr(), namedBridges))
		source = append(source,
			fmt.Sprintf("-s %v -o %s -j ACCEPT", block, tunnel),
			fmt.Sprintf("-s %v ! -d %v ! -o %s -j MASQUERADE", block, named, namedBridges))
		for _, s := range h.NamedSegments() {
			if s.Internal { // a container calls its own published port from its ordinary network, and would drop a packet from itself
				source = append(source, fmt.Sprintf("-s %v -o %s -m conntrack --ctstate DNAT -j MASQUERADE", block, s.Bridge))
			}
		}
		if len(h.Policy.AllowedRoutes) > 0 {
			source = append(source, fmt.Sprintf("-s %v ! -o %s -m addrtype ! --dst-type LOCAL -j MASQUERADE", block, namedBridges))
		}
	}
	forward = append(forward,
		// The tunnel connects only the containers of this network. An engine's other
		// networks would otherwise enter it, masqueraded as the tunnel's address.
		fmt.Sprintf("-i %s -j DROP", tunnel),
		fmt.Sprintf("-o %s -j DROP", tunnel),
		// A neighbor that uses this host as its router reaches only published ports.
		fmt.Sprintf("! -i %s -o %[1]s -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP", bridge))
	if h.Runtime == containernet.Docker {
		forward = append(forward, acceptPublished(h)...)
	}
	if h.Runtime == containernet.CNI { // Docker and podman allow outbound traffic and published ports themselves
		forward = append(forward,
			fmt.Sprintf("-s %v -i %s -j ACCEPT", own, bridge),
			fmt.Sprintf("-o %s -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT", bridge))
		if block.IsValid() {
			forward = append(forward, namedFallback.rules...)
		}
	}
	return []table{{"filter", []chain{{"FORWARD", forward}, {"INPUT", input}}}, {"nat", []chain{{"POSTROUTING", source}}}}
}

// acceptPublished lets containers reach the ports that their host publishes on other bridges. Docker
// isolates its bridges, and sends such connections through its proxy only for the networks that it masquerades.
func acceptPublished(h containernet.Host) []string {
	const accept = "-i %s -o %s -m conntrack --ctstate DNAT%s -j ACCEPT"
	rules := []string{fmt.Sprintf(accept, ownDevices, ownDevices, "")} // earlier rules have handled the tunnels
	for _, other := range engineBridges(h) {
		rules = append(rules, fmt.Sprintf(accept, ownDevices, other, ""), fmt.Sprintf(accept, other, ownDevices, " --ctdir REPLY"))
	}
	return rules
}

func acceptDNS(h containernet.Host, resolver netip.Addr, bridge string) (rules []string) {
	for _, protocol := range []string{"udp", "tcp"} {
		rules = append(rules, fmt.Sprintf("-d %v/32 -i %s -p %s -m %[3]s --dport %d -j ACCEPT", resolver, bridge, protocol, h.ResolverPort()))
	}
	return rules
}

// rulesOf returns the rules of one chain in the output of "iptables -S".
func rulesOf(listing, chain string) (rules []string) {
	for line := range strings.Lines(listing) {
		if rule, ok := strings.CutPrefix(strings.TrimSpace(line), "-A "+chain+" "); ok {
			rules = append(rules, rule)
		}
	}
	return rules
}

func hasLine(listing, line string) bool { return slices.Contains(strings.Split(listing, "\n"), line) }

// repairs returns the iptables-restore commands that install c, given the listing of
// its table. It returns none if c is in place. A chain without rules is removed.
func (c chain) repairs(listing string) (commands []string) {
	if len(c.rules) == 0 {
		return c.removal(listing)
	}
	if !slices.Equal(rulesOf(listing, c.name()), c.rules) {
		commands = c.fill()
	}
	// The jump must precede the engines' rules, but not the chain that Docker reserves
	// for the administrator.
	jump, parent := "-j "+c.name(), rulesOf(listing, c.parent)
	others := slices.DeleteFunc(slices.Clone(parent), func(rule string) bool { return rule == jump })
	position := slices.Index(others, "-j DOCKER-USER") + 1
	if len(parent) == len(others)+1 && parent[position] == jump {
		return commands
	}
	return append(append(commands, c.deleteJumps(listing)...), fmt.Sprintf("-I %s %d %s", c.parent, position+1, jump))
}

// fill returns the iptables-restore commands that create c, or replace its rules.
func (c chain) fill() []string {
	commands := []string{":" + c.name() + " - [0:0]"}
	for _, rule := range c.rules {
		commands = append(commands, "-A "+c.name()+" "+rule)
	}
	return commands
}

// removal returns the iptables-restore commands that delete c.
func (c chain) removal(listing string) []string {
	if !hasLine(listing, "-N "+c.name()) {
		return nil
	}
	return append(c.deleteJumps(listing), "-F "+c.name(), "-X "+c.name())
}

func (c chain) deleteJumps(listing string) (commands []string) {
	for _, rule := range rulesOf(listing, c.parent) {
		if rule == "-j "+c.name() {
			commands = append(commands, "-D "+c.parent+" "+rule)
		}
	}
	return commands
}
