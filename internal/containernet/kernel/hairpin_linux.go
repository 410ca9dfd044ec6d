package kernel

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// A hairpin request comes from a container on the same host, through a published port. If the client is on another of the
// server's networks, a UDP socket that listens on all addresses replies directly, from its address on the client's
// network. That bypasses the host's address translation, so the client rejects the reply.
//
// A routing rule cannot tell such a reply from the reply to a direct request, and masquerading on the host would hide the
// client's address from all servers. An nftables table in the container therefore records the hairpin flows, and sets the
// source of their replies to the published address. The table also sets hairpinMark on the replies, because Linux
// before 5.13 ignores the ports when it reroutes a modified packet.
const hairpinMark = 7950

// deleteHairpinTable succeeds even if the table does not exist.
const deleteHairpinTable = "add table ip meshkv_hairpin; delete table ip meshkv_hairpin\n"

// hairpinTable is the part of the table for one published address and one subnet of clients. A flow is identified by the
// client's address and port, and the server's port. If a flow is in both sets, its replies stay unchanged.
//
// A client that is on both networks can reach the published address directly, so a hairpin request must also have the
// default TTL minus the hop through the host.
//
// The output chain rewrites a reply before connection tracking sees it; SNAT would collide with the flow of the request,
// and change the port. It skips marked packets, because a VPN in the container routes by its own marks.
// The timeout is the host's default for an unanswered flow, after which the host would drop the reply.
const hairpinTable = `table ip meshkv_hairpin {
	set hairpin%[1]d {
		type ipv4_addr . inet_service . inet_service; flags dynamic, timeout; timeout 30s
	}
	set direct%[1]d {
		type ipv4_addr . inet_service . inet_service; flags dynamic, timeout; timeout 30s
	}
	chain requests%[1]d {
		type filter hook input priority 0
		ip saddr %[2]v udp dport { %[6]s } iif %[3]d ip daddr %[4]v ip ttl 63 update @hairpin%[1]d { ip saddr . udp sport . udp dport } accept
		ip saddr %[2]v udp dport { %[6]s } update @direct%[1]d { ip saddr . udp sport . udp dport }
	}
	chain replies%[1]d {
		type route hook output priority -300
		meta l4proto udp ip daddr . udp dport . udp sport @direct%[1]d update @direct%[1]d { ip daddr . udp dport . udp sport } accept
		meta l4proto udp meta mark 0 ip daddr . udp dport . udp sport @hairpin%[1]d update @hairpin%[1]d { ip daddr . udp dport . udp sport } ip saddr set %[4]v meta mark set %[5]d
	}
}
`

// hairpinRules returns the rules for hairpinMark, given the reply rules of e for the clients on other. The first rule has
// no ports, and routes the replies. The remaining rules only record the UDP ports in the table, which is expensive to list.
//
// Only flows between two named networks need these rules, because the host masquerades all other flows, and also the
// flows into internal networks.
func hairpinRules(e, other exit, replies []sourceRule) (rules []sourceRule) {
	for _, r := range replies {
		if r.ports.protocol == unix.IPPROTO_UDP {
			r.hairpin = true
			rules = append(rules, r)
		}
	}
	if !e.named || !other.named || e.internal || len(rules) == 0 {
		return nil
	}
	return slices.Insert(rules, 0, sourceRule{from: e.addr, to: other.subnet, table: e.table(), hairpin: true})
}

// replaceHairpin is like replaceRules for hairpin rules, and also replaces the table.
func (p *exitPlan) replaceHairpin(have, want []sourceRule) {
	if len(have) == len(want) && len(without(want, have)) == 0 {
		return
	}
	if p.hairpinErr = checkHairpin(); p.hairpinErr != nil {
		return
	}
	// While the table changes, only the rules without ports exist. After a crash, the next plan therefore replaces or deletes the table.
	interim := withoutPorts(slices.Concat(have, without(want, have)))
	p.replaceRules(have, interim)
	p.add(func() error { return loadHairpinTable(want) })
	p.replaceRules(interim, want)
}

func withoutPorts(rules []sourceRule) []sourceRule {
	return slices.DeleteFunc(slices.Clone(rules), func(r sourceRule) bool { return r.ports != portRange{} })
}

// checkHairpin returns an error if nft, which is optional, is missing, or if nft or the kernel rejects an example of the table.
var checkHairpin = sync.OnceValue(func() error {
	server := exit{addr: netip.MustParseAddr("192.0.2.1"), link: 1, named: true}
	clients := exit{subnet: netip.MustParsePrefix("198.51.100.0/24"), named: true}
	reply := sourceRule{from: server.addr, to: clients.subnet, ports: portRange{unix.IPPROTO_UDP, 1, 2}, table: server.table()}
	return loadHairpinTable(hairpinRules(server, clients, []sourceRule{reply}), "--check")
})

// loadHairpinTable makes the table of the current namespace match the hairpin rules.
func loadHairpinTable(rules []sourceRule, nftFlags ...string) error {
	script := deleteHairpinTable
	for i, route := range withoutPorts(rules) {
		var ports []string
		for _, r := range rules {
			switch {
			case r == route || r.from != route.from || r.to != route.to:
			case r.ports.first == r.ports.last:
				ports = append(ports, fmt.Sprint(r.ports.first))
			default:
				ports = append(ports, fmt.Sprintf("%d-%d", r.ports.first, r.ports.last))
			}
		}
		script += fmt.Sprintf(hairpinTable, i, route.to, route.table-firstTable, route.from, hairpinMark, strings.Join(ports, ", "))
	}
	_, err := run(context.Background(), script, "nft", append(nftFlags, "-f", "-")...) // run has a timeout
	return err
}
