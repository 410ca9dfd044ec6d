package kernel

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
)

func TestRepairs(t *testing.T) {
	c := chain{"FORWARD", []string{"-i a -j ACCEPT"}}
	const own, jump, user, other = "-N MESHKV-FORWARD\n-A MESHKV-FORWARD -i a -j ACCEPT\n", "-A FORWARD -j MESHKV-FORWARD\n", "-A FORWARD -j DOCKER-USER\n", "-A FORWARD -j DOCKER\n"
	const del, first, second = "-D FORWARD -j MESHKV-FORWARD", "-I FORWARD 1 -j MESHKV-FORWARD", "-I FORWARD 2 -j MESHKV-FORWARD"
	fill := []string{":MESHKV-FORWARD - [0:0]", "-A MESHKV-FORWARD -i a -j ACCEPT"}
	for name, test := range map[string]struct {
		listing string
		want    []string
	}{
		"missing":              {"-P FORWARD DROP\n", append(fill, first)},
		"in place":             {own + jump + other, nil},
		"after DOCKER-USER":    {own + user + jump + other, nil},
		"before DOCKER-USER":   {own + jump + user, []string{del, second}},
		"after Docker's rules": {own + user + other + jump, []string{del, second}},
		"jump twice":           {own + jump + jump, []string{del, del, first}},
		"foreign rule":         {own + "-A MESHKV-FORWARD -j DROP\n" + jump, fill},
	} {
		if got := c.repairs(test.listing); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestDroppingChain(t *testing.T) {
	table := func(name, hook, policy, rule string) string {
		return "table " + name + " {\n\tchain c {\n\t\ttype filter hook " + hook + " priority filter; policy " + policy + ";\n\t\t" + rule + "\n\t}\n}\n"
	}
	harmless := table("ip filter", "forward", "drop", "jump MESHKV-FORWARD") + table("ip6 filter", "forward", "drop", "") +
		table("inet a", "input", "drop", "") + table("inet b", "forward", "accept", "")
	const dockerChain = "table ip docker-bridges {\n\tchain filter-forward-in__meshkv0 {\n\t\tcounter packets 1 bytes 60 %s comment \"x\"\n\t}\n}\n"
	// The exception for input does not concern the forward chain.
	twoHooks := strings.TrimSuffix(table("inet fw", "forward", "drop", ""), "}\n") + "\tchain i {\n\t\ttype filter hook input priority 0; policy drop;\n\t\tiifname \"meshkv0\" accept\n\t}\n}\n"
	for _, test := range []struct{ rules, hook, want string }{
		{"", "forward", ""},
		{"", "input", "inet a c"},
		{table("inet fw", "forward", "drop", ""), "forward", "inet fw c"},
		{table("inet fw", "forward", "accept", "reject with icmpx admin-prohibited"), "forward", "inet fw c"},
		{table("inet fw", "forward", "accept", "ct state invalid drop"), "forward", ""},
		{table("inet fw", "forward", "drop", "ip saddr 10.0.0.0/8 accept"), "forward", ""},
		{table("inet fw", "forward", "drop", "ip saddr 10.42.0.0/24 accept"), "forward", "inet fw c"},
		{twoHooks, "forward", "inet fw c"},
		{fmt.Sprintf(dockerChain, "drop"), "forward", "ip docker-bridges filter-forward-in__meshkv0"},
		{fmt.Sprintf(dockerChain, "accept"), "forward", ""},
	} {
		if got, _ := droppingChain(test.rules+harmless, test.hook, netip.MustParsePrefix("10.42.0.0/16"), anyDevice); got != test.want {
			t.Errorf("found %q at the hook %s, want %q, in\n%s", got, test.hook, test.want, test.rules)
		}
	}
	for rule, want := range map[string]string{
		`iifname "meshkv0" accept`: "inet fw c", "ip saddr 10.42.0.0/16 accept": "inet fw c", `iifname "meshkv*" accept`: "", "ip saddr 10.0.0.0/8 accept": "",
	} {
		if got, _ := droppingChain(table("inet fw", "forward", "drop", rule)+harmless, "forward", netip.MustParsePrefix("10.48.0.0/13"), namedDevice); got != want {
			t.Errorf("with the rule %s, found %q for the named networks, want %q", rule, got, want)
		}
	}
}

func TestInheritedServers(t *testing.T) {
	for _, test := range []struct{ name, etc, want string }{
		{"plain", "192.0.2.1 2001:db8::1 192.0.2.2", "[192.0.2.1 192.0.2.2]"},
		{"systemd-resolved", "127.0.0.53", "[192.0.2.53]"},
		{"a resolver on loopback", "127.0.0.1 192.0.2.1", "[]"},
		{"a resolver at the host's address", "192.0.2.1 192.0.2.99", "[]"},
	} {
		read := func(path string) (servers []netip.AddrPort) {
			for text := range strings.FieldsSeq(map[bool]string{true: test.etc, false: "192.0.2.53"}[path == "/etc/resolv.conf"]) {
				servers = append(servers, netip.AddrPortFrom(netip.MustParseAddr(text), 53))
			}
			return servers
		}
		if got := fmt.Sprint(inheritedServers(read, func(ip netip.Addr) bool { return ip.String() == "192.0.2.99" })); got != test.want {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
	}
}

func TestKernelWithoutOptionalTables(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for name, script := range map[string]string{
		"iptables": `case $3 in raw | mangle) echo "can't initialize iptables table $3: Table does not exist" >&2; exit 3; esac`,
		"nft":      `echo "Unable to initialize Netlink socket: Protocol not supported" >&2; exit 3`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	h := containernet.Host{Runtime: containernet.Docker}
	if err := errors.Join(removeAdmission(t.Context()), removeFirewall(t.Context(), h)); err != nil {
		t.Errorf("the host cannot leave: %v", err)
	}
	if changed, err := configureNFT(t.Context(), h); changed || err != nil {
		t.Errorf("configureNFT = %v, %v, want no change and no error", changed, err)
	}
}

func TestAllowsOnlyPort53(t *testing.T) {
	const dns = `iifname "meshkv0" udp dport 53 accept`
	for _, test := range []struct {
		table, chain, policy, rules string
		want                        bool
	}{
		{"inet filter", "input", "drop", dns, true},
		{"ip filter", "input", "drop", "udp dport { 53, 4789 } accept", true},
		{"inet filter", "input", "accept", dns + "; reject", true},
		{"inet filter", "input", "drop", "udp dport 5353 accept", false},
		{"inet filter", "input", "drop", dns + "; udp dport 7953 accept", false},
		{"inet filter", "input", "drop", `udp dport 53 accept; iifname "meshkv0" accept`, false},
		{"inet firewalld", "filter_INPUT", "accept", "ct status dnat accept; udp dport 53 accept; reject", false},
		{"inet netavark", "INPUT", "accept", "udp dport 53 accept", false},
		{"ip filter", "INPUT", "drop", dns, false},
	} {
		ruleset := fmt.Sprintf("table %s {\n\tchain %s {\n\t\ttype filter hook input priority filter; policy %s;\n\t\t%s\n\t}\n\n\tchain other {\n\t\tdrop\n\t}\n}\n",
			test.table, test.chain, test.policy, strings.ReplaceAll(test.rules, "; ", "\n\t\t"))
		ruleset = strings.TrimSuffix(ruleset, "}\n") + "\tchain forward {\n\t\ttype filter hook forward priority filter;\n\t\tiifname \"meshkv0\" accept\n\t}\n}\n"
		if got := allowsOnlyPort53(ruleset); got != test.want {
			t.Errorf("got %v for\n%s", got, ruleset)
		}
	}
}

// A route that --allow-route opens lies in the second range, but in no block.
func TestInternalNetworkReachesOnlyBlocks(t *testing.T) {
	h := containernet.Host{
		Network: containernet.Network{Range: netip.MustParsePrefix("10.42.0.0/16"), SubnetBits: 24}, Subnet: netip.MustParsePrefix("10.42.0.0/24"),
		Named:  containernet.Named{Range: netip.MustParsePrefix("10.48.0.0/13"), Networks: []containernet.Binding{{Name: "back"}}},
		Policy: containernet.Policy{Internal: []string{"back"}},
	}
	for addr, want := range map[string]bool{"10.48.0.2": false, "10.50.0.7": true, "192.0.2.1": true} {
		if got := slices.ContainsFunc(egressBlocks(h), func(b egressBlock) bool { return b.to.Contains(netip.MustParseAddr(addr)) }); got != want {
			t.Errorf("%s is blocked: %v, want %v", addr, got, want)
		}
	}
}
