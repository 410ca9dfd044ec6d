package kernel

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// A neighbor is a client on the same host, and on another of the server's networks than the one that has the published
// port. A UDP socket that listens on all addresses replies to a neighbor directly, from its address on the neighbor's
// network. That bypasses the host's address translation, so the neighbor rejects the reply.
//
// A routing rule cannot tell such a reply from the reply to a direct request, and masquerading on the host would hide the
// neighbor's address from all servers. An nftables table in the container therefore records the sockets whose latest
// request came through the host. It gives the packets for those sockets the published address as their source, and
// neighborMark, because Linux before 5.13 ignores the ports when it routes a changed packet again.
const neighborMark = 7950

// deleteNeighborTable succeeds even if the table does not exist.
const deleteNeighborTable = "add table ip meshkv_replies; delete table ip meshkv_replies\n"

// neighborTable is the part of the table for one published address and one subnet of neighbors.
//
// It rewrites a reply before connection tracking sees it; SNAT would collide with the flow of the request, and change
// the port. The timeout is the host's default for an unanswered flow, after which the host would drop the reply.
// A VPN depends on its own marks.
const neighborTable = `table ip meshkv_replies {
	set clients%[1]d {
		type ipv4_addr . inet_service . inet_service; flags dynamic, timeout; timeout 30s
	}
	chain requests%[1]d {
		type filter hook input priority 0
		meta l4proto udp ip saddr %[2]v iif %[3]d ip daddr %[4]v update @clients%[1]d { ip saddr . udp sport . udp dport } accept
		meta l4proto udp ip saddr %[2]v iif != %[3]d delete @clients%[1]d { ip saddr . udp sport . udp dport }
	}
	chain replies%[1]d {
		type route hook output priority -300
		meta l4proto udp meta mark 0 ip daddr . udp dport . udp sport @clients%[1]d update @clients%[1]d { ip daddr . udp dport . udp sport } ip saddr set %[4]v meta mark set %[5]d
	}
}
`

// neighborRules returns the rule for neighborMark, if the reply rules of e for the clients on other include a UDP port.
// Only flows between two named networks need it, because the host masquerades the others, and those into internal networks.
func neighborRules(e, other exit, replies []sourceRule) []sourceRule {
	if !e.named || !other.named || e.internal || !slices.ContainsFunc(replies, func(r sourceRule) bool { return r.ports.protocol == unix.IPPROTO_UDP }) {
		return nil
	}
	return []sourceRule{{from: e.addr, to: other.subnet, table: e.table(), neighbor: true}}
}

// replaceNeighbors is like replaceRules for neighbor rules. Their presence shows that the table has been set up.
func (p *exitPlan) replaceNeighbors(have, want []sourceRule) {
	if len(have) == len(want) && len(without(want, have)) == 0 {
		return
	}
	script := deleteNeighborTable
	for i, r := range want {
		script += fmt.Sprintf(neighborTable, i, r.to, r.table-firstTable, r.from, neighborMark)
	}
	nft := func(flags ...string) error {
		_, err := run(context.Background(), script, "nft", append(flags, "-f", "-")...) // run has a timeout
		return err
	}
	if len(have) == 0 && nft("--check") != nil { // nftables is optional, and may be missing or too old
		return
	}
	p.add(func() error { return nft() })
	p.replaceRules(have, want)
}
