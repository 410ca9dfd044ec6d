package kernel

import (
	"cmp"
	"context"
	"math"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
)

// publishedPorts holds the published ports at each address of a container. It is empty until the engine lists the container.
type publishedPorts map[netip.Addr][]containernet.Port

// portMapping matches the protocol and the destination in a rule of the CNI plugin portmap.
var portMapping = regexp.MustCompile(`-p (\w+) .*-j DNAT --to-destination (\S+)`)

// maxJumps limits how deeply nested a chain with published ports may be. The engines need three jumps at most.
const maxJumps = 4

// A portFinder finds the published ports during one pass over the containers.
type portFinder struct {
	nat string // the listing of that table; empty until it is needed
	err error  // of the listing; the ports are then unknown
}

// find returns the ports of the container that has these exits. It must run in the host's namespace.
func (f *portFinder) find(h containernet.Host, exits []exit) publishedPorts {
	if len(exits) < 2 { // the replies need no rules
		return nil
	}
	if h.Runtime == containernet.CNI { // which keeps no record of the ports
		return f.mapped(exits)
	}
	i := slices.IndexFunc(h.Containers, func(c containernet.Container) bool {
		return slices.ContainsFunc(exits, func(e exit) bool { return e.addr == c.Addr })
	})
	if i < 0 {
		return nil
	}
	// The engine does not report which address it has chosen. That matters only for UDP; see unboundReplyRules.
	ports, published := h.Containers[i].Ports, publishedPorts{}
	var mapped publishedPorts
	if slices.ContainsFunc(ports, isUDP) {
		mapped = f.mapped(exits)
	}
	for _, e := range exits {
		published[e.addr] = slices.DeleteFunc(slices.Clone(ports), func(p containernet.Port) bool {
			return isUDP(p) && mapped.elsewhere(e.addr, p) && !slices.Contains(mapped[e.addr], p)
		})
	}
	return published
}

func isUDP(p containernet.Port) bool { return p.Protocol == "udp" }

// elsewhere reports whether the port is published at another address than addr.
func (p publishedPorts) elsewhere(addr netip.Addr, port containernet.Port) bool {
	for other, ports := range p {
		if other != addr && slices.Contains(ports, port) {
			return true
		}
	}
	return false
}

// mapped returns the ports that the host's firewall translates to the exits, or nil if they are unknown.
func (f *portFinder) mapped(exits []exit) publishedPorts {
	if f.nat == "" && f.err == nil {
		f.nat, f.err = table{name: "nat"}.list(context.Background()) // run has a timeout
	}
	if f.err != nil {
		return nil
	}
	return mappedPorts(f.nat, exits)
}

// mappedPorts finds the published ports in a listing of the table nat. podman maps a port
// of the host to every address of the container, but only the first such rule takes effect.
func mappedPorts(nat string, exits []exit) publishedPorts {
	published := publishedPorts{}
	for _, e := range exits {
		published[e.addr] = nil
	}
	matched := map[string]bool{}
	for _, rule := range reachableMappings(nat) {
		match := portMapping.FindStringSubmatch(rule)
		if match == nil {
			continue
		}
		condition, _, _ := strings.Cut(rule, " -j ")
		to, err := netip.ParseAddrPort(match[2])
		if _, isExit := published[to.Addr()]; err == nil && isExit && !matched[condition] {
			matched[condition] = true
			published[to.Addr()] = append(published[to.Addr()], containernet.Port{Protocol: match[1], Number: to.Port()})
		}
	}
	return published
}

// reachableMappings returns the DNAT rules that a packet from outside can reach, in the order in which it meets them.
func reachableMappings(nat string) (rules []string) {
	chains := map[string][]string{}
	for line := range strings.Lines(nat) {
		if rest, ok := strings.CutPrefix(strings.TrimSpace(line), "-A "); ok {
			name, rule, _ := strings.Cut(rest, " ")
			chains[name] = append(chains[name], rule)
		}
	}
	var visit func(chain string, jumps []string)
	visit = func(chain string, jumps []string) {
		for _, rule := range chains[chain] {
			if target := option(rule, "-j"); target != "DNAT" && len(jumps) < maxJumps {
				visit(target, append(jumps, rule))
			} else if target == "DNAT" && !slices.ContainsFunc(jumps, func(jump string) bool { return excludes(jump, rule) }) {
				rules = append(rules, rule)
			}
		}
	}
	visit("PREROUTING", nil)
	return rules
}

// excludes reports whether a jump is for another protocol or port than a rule in its target. The
// containers of a podman network share one chain, and each of their ports has a jump to it.
func excludes(jump, rule string) bool {
	protocol, ports := option(jump, "-p"), cmp.Or(option(jump, "--dport"), option(jump, "--dports"))
	return protocol != "" && protocol != option(rule, "-p") || ports != "" && !slices.Contains(strings.Split(ports, ","), option(rule, "--dport"))
}

// option returns the value of an option in a rule, or "".
func option(rule, name string) string {
	_, rest, _ := strings.Cut(" "+rule, " "+name+" ")
	value, _, _ := strings.Cut(rest, " ")
	return value
}

// A portRange holds consecutive ports of one IP protocol.
type portRange struct {
	protocol    int
	first, last uint16
}

var protocolNumbers = map[string]int{"tcp": unix.IPPROTO_TCP, "udp": unix.IPPROTO_UDP, "sctp": unix.IPPROTO_SCTP}

// portRanges merges adjacent ports, because a container may publish thousands.
func portRanges(ports []containernet.Port) (ranges []portRange) {
	byProtocol := func(a, b containernet.Port) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Number, b.Number))
	}
	for _, port := range slices.SortedFunc(slices.Values(ports), byProtocol) {
		protocol, previous := protocolNumbers[port.Protocol], len(ranges)-1
		switch {
		case port.Number == 0 || port.Number == math.MaxUint16: // Linux rejects these in a rule
		case previous >= 0 && ranges[previous].protocol == protocol && port.Number <= ranges[previous].last+1:
			ranges[previous].last = port.Number
		default:
			ranges = append(ranges, portRange{protocol, port.Number, port.Number})
		}
	}
	return ranges
}
