package kernel

import (
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
)

// If the engine publishes a UDP port on an internal network, the port's packets leave through that network, and
// the host forwards only replies. But SIP and WireGuard also send first. Only connection tracking can tell these
// flows apart, so iptables rules in the container mark them, and they follow the default route, masqueraded.
//
// An exception in the host's firewall could outlast the container, and apply to the next one at its address.
const outboundMark = 7949

// validMarkSysctl makes a strict reverse path filter take the mark of a reply into account.
const validMarkSysctl = "/proc/sys/net/ipv4/conf/all/src_valid_mark"

// replaceOutbound is like replaceRules for outbound rules. Their presence shows that iptables has been set up, which is expensive to check.
func (p *exitPlan) replaceOutbound(have, want []sourceRule, published publishedPorts) {
	if len(have) == len(want) && len(without(want, have)) == 0 {
		return
	}
	p.add(func() error { return markOutbound(want) })
	p.add(func() error { return forgetOutbound(published) }) // frees the ports at the address of the default route
	p.replaceRules(have, want)
	p.add(func() error { return forgetOutbound(published) }) // for the flows that have started meanwhile
}

// markOutbound makes the iptables rules of the current namespace match the outbound rules.
func markOutbound(rules []sourceRule) error {
	var mark, masquerade []string
	for _, r := range rules { // a VPN depends on its own marks
		mark = append(mark, fmt.Sprintf("-p udp -m mark --mark 0x0 -m conntrack --ctorigsrc %v -j MARK --set-xmark %#x/0xffffffff", r.from, outboundMark))
	}
	if len(mark) > 0 {
		masquerade = []string{fmt.Sprintf("! -o lo -m mark --mark %#x -j MASQUERADE", outboundMark)}
		if err := os.WriteFile(validMarkSysctl, []byte("1"), 0); err != nil {
			return err
		}
	}
	for _, t := range []table{{"nat", []chain{{"POSTROUTING", masquerade}}}, {"mangle", []chain{{"PREROUTING", mark}, {"OUTPUT", mark}}}} {
		if _, err := t.edit(context.Background(), chain.repairs); err != nil { // run has a timeout
			return err
		}
	}
	return nil
}

// forgetOutbound deletes the flows that the published UDP ports have opened in the current namespace. Linux
// decides at the first packet whether it masquerades a flow, and a sender's retries keep that decision alive.
func forgetOutbound(published publishedPorts) error {
	_, err := dump(func() ([]struct{}, error) {
		_, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, outboundFilter(published))
		return nil, err
	})
	return err
}

// An outboundFilter matches the flows from any address of a container, and one of its published UDP ports, unless they are masqueraded.
type outboundFilter publishedPorts

func (f outboundFilter) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	source, port := addrOf(flow.Forward.SrcIP), containernet.Port{Protocol: "udp", Number: flow.Forward.SrcPort}
	ports, local := f[source]
	masqueraded := addrOf(flow.Reverse.DstIP) != source
	return local && !masqueraded && flow.Forward.Protocol == unix.IPPROTO_UDP && (slices.Contains(ports, port) || publishedPorts(f).elsewhere(source, port))
}
