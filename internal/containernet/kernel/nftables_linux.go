package kernel

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/containernet"
)

// deleteNFTTable succeeds even if the table does not exist.
const deleteNFTTable = "add table ip meshkv; delete table ip meshkv\n"

// nftTable translates addresses before an engine that uses nftables can. The first
// translation of a flow wins, and that of iptables has the same priority as the engine's.
// Without it, a container that publishes port 53 would get the resolver's queries, and
// podman would masquerade traffic between hosts. Each rule's comment holds its parameters.
const nftTable = `table ip meshkv {
	chain dns {
		type nat hook prerouting priority -101
		ip daddr %[2]v udp dport 53 dnat to %[2]v:%[3]d comment "%[1]v port %[3]d"
		ip daddr %[2]v tcp dport 53 dnat to %[2]v:%[3]d comment "%[1]v port %[3]d"
	}
	chain source {
		type nat hook postrouting priority 99
		ip saddr { %[1]s } oifname "%[4]s*" snat to ip saddr comment "%[1]v port %[3]d"
	}
}
`

// needsNFT reports whether the engine of h may use nftables, for which it needs the program nft.
func needsNFT(h containernet.Host) bool {
	_, err := exec.LookPath("nft")
	return err == nil && h.Runtime != containernet.CNI
}

// editNFT runs a script, unless the engine of h cannot be using nftables.
func editNFT(ctx context.Context, h containernet.Host, script string) (edited bool, err error) {
	if !needsNFT(h) {
		return false, nil
	}
	if _, err = run(ctx, script, "nft", "-f", "-"); err != nil {
		if _, err := run(ctx, "", "nft", "list", "tables"); oldmessage.NoNftables.In(err) {
			return false, nil // the program is installed, but the kernel has no nftables
		}
	}
	return err == nil, err
}

// configureNFT recognizes its rules by their comments, because each version of nft prints them differently.
func configureNFT(ctx context.Context, h containernet.Host) (changed bool, err error) {
	if !needsNFT(h) {
		return false, nil
	}
	own := h.Subnet.String()
	if h.Block().IsValid() {
		own += ", " + h.Block().String()
	}
	want := fmt.Sprintf(nftTable, own, h.Gateway(), h.ResolverPort(), tunnelPrefix)
	comment := fmt.Sprintf(`comment "%s port %d"`, own, h.ResolverPort())
	have, _ := run(ctx, "", "nft", "list", "table", "ip", "meshkv") // fails if the table is missing
	if strings.Count(have, comment) == strings.Count(want, comment) {
		return false, nil
	}
	return editNFT(ctx, h, deleteNFTTable+want)
}

// firewalldZones returns the rules that assign interfaces to zones, or "" if firewalld does
// not manage nftables. Asking firewall-cmd takes too long to do it at every repair.
func firewalldZones(ctx context.Context) string {
	if _, err := exec.LookPath("firewall-cmd"); err != nil {
		return ""
	}
	rules, _ := run(ctx, "", "nft", "list", "chain", "inet", "firewalld", "filter_INPUT_ZONES") // fails if firewalld is stopped
	return rules
}

// trustedInterfaces returns the devices that firewalld must trust. Engines see to their bridges themselves.
func trustedInterfaces(h containernet.Host) []string {
	if h.Runtime == containernet.CNI {
		return []string{tunnelPrefix + "+", containernet.BridgeName, namedBridges}
	}
	return []string{tunnelPrefix + "+"}
}

// trustInFirewalld changes only the runtime configuration, and leaves a device in any zone that it already has.
func trustInFirewalld(ctx context.Context, h containernet.Host) (changed bool, err error) {
	zones := firewalldZones(ctx)
	for _, name := range trustedInterfaces(h) {
		if zones != "" && err == nil && !strings.Contains(zones, `"`+strings.TrimSuffix(name, "+")) {
			changed = true
			_, err = run(ctx, "", "firewall-cmd", "--zone=trusted", "--add-interface="+name)
		}
	}
	return changed, err
}

func distrustInFirewalld(ctx context.Context, h containernet.Host) (err error) {
	zones := firewalldZones(ctx)
	for _, name := range trustedInterfaces(h) {
		if err == nil && strings.Contains(zones, `"`+strings.Replace(name, "+", "*", 1)+`" goto filter_IN_trusted`) {
			_, err = run(ctx, "", "firewall-cmd", "--zone=trusted", "--remove-interface="+name)
		}
	}
	return err
}

// AllowsOnlyPort53 implements containernet.Bridge.
func (linux) AllowsOnlyPort53(ctx context.Context) bool {
	ruleset, _ := run(ctx, "", "nft", "list", "ruleset") // fails on a host without nftables
	return allowsOnlyPort53(ruleset)
}

var (
	// droppingInput matches a chain at the input hook that drops or rejects some packets.
	droppingInput = regexp.MustCompile(`hook input .*(\n\t\t.*)*\b(drop|reject)\b`)
	// port53 matches the port in a rule, or in a set of ports.
	port53 = regexp.MustCompile(`[ \t]53[ ,\n]`)
	// resolverException matches what lets redirected queries pass. That includes the table of
	// iptables, in which the daemon makes the exception itself.
	resolverException = regexp.MustCompile(fmt.Sprintf(`\b%d\b|ct status dnat|"meshkv[0*]" accept|(?s:^ip filter .*\tchain INPUT )`, containernet.DNSPort))
)

// allowsOnlyPort53 examines the output of "nft list ruleset".
func allowsOnlyPort53(ruleset string) bool {
	return slices.ContainsFunc(strings.Split("\n"+ruleset, "\ntable "), func(table string) bool {
		table = strings.Join(chainsAt(table, "input"), "\tchain ")
		return !strings.HasPrefix(table, "ip6 ") && droppingInput.MatchString(table) && port53.MatchString(table) && !resolverException.MatchString(table)
	})
}

// InputBlocked implements containernet.ContainerProber.
func (linux) InputBlocked(ctx context.Context, h containernet.Host) (cause, fix string, err error) {
	bridges := containernet.BridgeName
	if h.Block().IsValid() {
		bridges = "meshkv*"
	}
	return nftBlocked(ctx, h, "input", fmt.Sprintf(`iifname %q meta l4proto { tcp, udp } th dport { 53, %d } accept`, bridges, containernet.DNSPort))
}

// nftBlocked describes a chain at the hook that drops the network's packets. The fix inserts the given rules.
func nftBlocked(ctx context.Context, h containernet.Host, hook string, rules ...string) (cause, fix string, err error) {
	ruleset, err := run(ctx, "", "nft", "list", "ruleset")
	if errors.Is(err, exec.ErrNotFound) { // then the host has no firewall that is managed with nft
		return "", "", nil
	}
	name, how := droppingChain(ruleset, hook, h.Network.Range, anyDevice)
	cause = fmt.Sprintf("the nftables chain '%s' %s, and no exception for the network", name, how)
	if name == "" && h.Block().IsValid() {
		name, how = droppingChain(ruleset, hook, h.Named.Range, namedDevice)
		cause = fmt.Sprintf("the nftables chain '%s' %s, and no exception for the named networks", name, how)
	}
	switch {
	case name == "":
		return "", "", err
	case strings.HasPrefix(name, "inet firewalld "):
		return cause, "trust its devices: firewall-cmd --permanent --zone=trusted --add-interface=meshkv+ && firewall-cmd --reload", nil
	case strings.HasPrefix(name, "ip docker-bridges "):
		return cause, "the network predates Docker 28 or meshkv 0.4: remove its containers, run 'docker network rm meshkv', and recreate them", nil
	}
	commands := make([]string, len(rules))
	for i, rule := range rules {
		commands[i] = fmt.Sprintf("nft 'insert rule %s %s'", name, rule)
	}
	return cause, "allow it, and add the rule to the firewall's configuration: " + strings.Join(commands, "; "), nil
}

var (
	// finalDrop matches a chain whose last rule drops or rejects every packet.
	finalDrop  = regexp.MustCompile(`\n\t\t(counter packets \d+ bytes \d+ |log( prefix "[^"]*")? )*(drop|reject)\b.*\n\t}`)
	ipv4Prefix = regexp.MustCompile(`\b\d+\.\d+\.\d+\.\d+/\d+`)
	// anyDevice matches every device and chain of meshkv, and namedDevice those that the packets of named networks pass.
	anyDevice, namedDevice = regexp.MustCompile(`(?i)meshkv`), regexp.MustCompile(`(?i)meshkv[-_*]`)
)

// droppingChain finds an IPv4 chain at a hook that drops by default, in the output of "nft
// list ruleset". It skips tables that make an exception for the network, which they do by
// mentioning its devices, its chains or its range. The name is empty if there is no such chain.
func droppingChain(ruleset, hook string, network netip.Prefix, devices *regexp.Regexp) (name, how string) {
	for text := range strings.SplitSeq("\n"+ruleset, "\ntable ") {
		table, _, _ := strings.Cut(text, " {")
		if !strings.HasPrefix(table, "ip ") && !strings.HasPrefix(table, "inet ") {
			continue
		}
		chains := chainsAt(text, hook)
		exempt := mentions(strings.Join(chains, ""), network, devices)
		for _, body := range chains {
			chain, _, _ := strings.Cut(body, " {")
			hooked := !exempt && strings.Contains(body, " hook "+hook)
			switch {
			case hooked && strings.Contains(body, "policy drop"):
				return table + " " + chain, "has the " + strings.ToUpper(hook) + " policy drop"
			// Docker 29 has such a chain for each bridge.
			case (hooked || chain == "filter-"+hook+"-in__"+containernet.BridgeName) && finalDrop.MatchString(body):
				return table + " " + chain, "has a last rule that drops everything"
			}
		}
	}
	return "", ""
}

// chainsAt splits the text of a table into chains, and omits those of other hooks.
func chainsAt(table, hook string) []string {
	return slices.DeleteFunc(strings.Split(table, "\tchain "), func(body string) bool {
		return strings.Contains(body, " hook ") && !strings.Contains(body, " hook "+hook)
	})
}

func mentions(rules string, network netip.Prefix, devices *regexp.Regexp) bool {
	return devices.MatchString(rules) || slices.ContainsFunc(ipv4Prefix.FindAllString(rules, -1), func(text string) bool {
		p, err := netip.ParsePrefix(text)
		return err == nil && p.Bits() <= network.Bits() && p.Contains(network.Addr())
	})
}
