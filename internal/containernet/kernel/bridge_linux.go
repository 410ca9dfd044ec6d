package kernel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/endpoint/dns"
)

// tunnelPrefix starts the name of every tunnel device.
const tunnelPrefix = "meshkv-"

// configureBridge repairs the bridge, redirects the containers' DNS queries, and makes
// exceptions for the network in the rules of the engine and of firewalld.
func configureBridge(ctx context.Context, h containernet.Host, changed func(string)) error {
	var errs []error
	note := func(what string) func(bool, error) {
		return func(done bool, err error) {
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", what, err))
			} else if done {
				changed(what)
			}
		}
	}
	note("repair " + containernet.BridgeName)(repairBridge(h))
	note("install the raw rules")(rawTable(h).editIfPresent(ctx, chain.repairs))
	note("install the fallback rules")(fallbackTable(h).edit(ctx, chain.appendMissing))
	note("install the nftables rules")(configureNFT(ctx, h))
	note("redirect DNS")(redirectDNS(ctx, h))
	note("add the network to firewalld's trusted zone")(trustInFirewalld(ctx, h))
	return errors.Join(errs...)
}

// removeBridgeRules undoes configureBridge.
func removeBridgeRules(ctx context.Context, h containernet.Host) error {
	_, rawErr := rawTable(h).editIfPresent(ctx, chain.removal)
	_, fallbackErr := fallbackTable(h).edit(ctx, chain.deletePresent)
	_, dnsErr := dnsTable(h, nil).edit(ctx, chain.removal)
	_, nftErr := editNFT(ctx, h, deleteNFTTable)
	return errors.Join(rawErr, fallbackErr, dnsErr, nftErr, distrustInFirewalld(ctx, h))
}

// repairBridge restores the address of a bridge that has containers. A bridge without
// any may be one that the runtime is still setting up.
func repairBridge(h containernet.Host) (repaired bool, err error) {
	bridge, ports, err := bridgePorts()
	if len(ports) == 0 {
		return false, err
	}
	err = netlink.AddrAdd(bridge, &netlink.Addr{IPNet: vxlan.IPNet(netip.PrefixFrom(h.Gateway(), h.Subnet.Bits()))})
	if repaired = err == nil; errors.Is(err, unix.EEXIST) {
		err = nil
	}
	if bridge.Attrs().Flags&net.FlagUp == 0 {
		return true, errors.Join(err, netlink.LinkSetUp(bridge))
	}
	return repaired, err
}

func rawTable(h containernet.Host) table {
	return table{"raw", []chain{{"PREROUTING", []string{
		// Since version 28, Docker drops packets for containers in this chain, unless they come from the bridge.
		fmt.Sprintf("-s %v -d %v -i %s+ -j ACCEPT", h.Network.Range, h.Subnet, tunnelPrefix),
		// A container that is still misrouted must repeat its query. With an answer, it
		// would open a connection from the wrong address, and wait for that to time out.
		fmt.Sprintf("-d %v/32 ! -i %s -j DROP", containernet.DNSAddr, containernet.BridgeName),
	}}}}
}

// fallbackTable repeats the rules with which an engine lets its containers communicate,
// because engines do not restore them after a flush. They belong at the end of FORWARD
// itself, so that they override neither the isolation of the engine's other networks nor
// the administrator's rules.
func fallbackTable(h containernet.Host) table {
	return table{"filter", []chain{{"FORWARD", []string{
		fmt.Sprintf("-s %v -i %s -j ACCEPT", h.Subnet, containernet.BridgeName),
		fmt.Sprintf("-d %v -o %s -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT", h.Subnet, containernet.BridgeName),
	}}}}
}

// appendMissing returns the commands that add the rules of c to the end of its parent.
func (c chain) appendMissing(listing string) (commands []string) {
	for _, rule := range c.rules {
		if add := "-A " + c.parent + " " + rule; !hasLine(listing, add) {
			commands = append(commands, add)
		}
	}
	return commands
}

// deletePresent returns the commands that undo appendMissing.
func (c chain) deletePresent(listing string) (commands []string) {
	for _, rule := range c.rules {
		if hasLine(listing, "-A "+c.parent+" "+rule) {
			commands = append(commands, "-D "+c.parent+" "+rule)
		}
	}
	return commands
}

// dnsTable redirects queries to the resolver: those for DNSAddr, and those for the given servers.
func dnsTable(h containernet.Host, servers []netip.Addr) table {
	var forwarded, local []string
	for _, server := range append([]netip.Addr{containernet.DNSAddr}, servers...) {
		for _, protocol := range []string{"udp", "tcp"} {
			redirect := fmt.Sprintf("-p %s -m %[1]s --dport 53 -j DNAT --to-destination %v:%d", protocol, h.Gateway(), h.ResolverPort())
			if server == containernet.DNSAddr || server == h.Gateway() {
				local = append(local, fmt.Sprintf("-d %v/32 %s", server, redirect))
			} else {
				forwarded = append(forwarded, fmt.Sprintf("-d %v/32 -i %s %s", server, containernet.BridgeName, redirect))
			}
		}
	}
	return table{"nat", []chain{{"PREROUTING", append(forwarded, local...)}, {"OUTPUT", local}}}
}

// redirectDNS redirects the queries for the gateway, and for the name servers that containers inherit.
func redirectDNS(ctx context.Context, h containernet.Host) (changed bool, err error) {
	servers := []netip.Addr{h.Gateway()}
	if h.Runtime != containernet.Docker { // Docker 28 queries inherited servers from the host, for all its networks alike
		own, err := net.InterfaceAddrs()
		if err != nil {
			return false, err
		}
		servers = append(servers, inheritedServers(dns.ResolvConf, func(ip netip.Addr) bool {
			return h.Network.Range.Contains(ip) || slices.ContainsFunc(own, func(a net.Addr) bool { return a.(*net.IPNet).IP.Equal(ip.AsSlice()) })
		})...)
	}
	if changed, err = dnsTable(h, servers).edit(ctx, chain.repairs); !changed {
		return false, err
	}
	// The rules apply only to new flows, and clients such as nginx send all queries from one socket.
	var flows netlink.ConntrackFilter
	err = errors.Join(flows.AddProtocol(unix.IPPROTO_UDP), flows.AddPort(netlink.ConntrackOrigDstPort, 53),
		flows.AddIPNet(netlink.ConntrackOrigSrcIP, vxlan.IPNet(h.Subnet)), flows.AddIP(netlink.ConntrackReplySrcIP, h.Gateway().AsSlice()))
	if err == nil {
		_, err = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, &flows)
	}
	return true, err
}

// inheritedServers returns the name servers that podman gives a container without a DNS
// setting. It returns none if one of them may itself be a container, such as Pi-hole:
// redirecting that server's queries would send them back to it.
func inheritedServers(read func(path string) []netip.AddrPort, isLocal func(netip.Addr) bool) (servers []netip.Addr) {
	listed := read("/etc/resolv.conf")
	if len(listed) == 1 && listed[0].Addr() == netip.AddrFrom4([4]byte{127, 0, 0, 53}) {
		listed = read("/run/systemd/resolve/resolv.conf")
	}
	for _, server := range listed {
		switch ip := server.Addr(); {
		case ip.IsLoopback() || ip == containernet.DNSAddr || isLocal(ip):
			return nil
		case ip.Is4():
			servers = append(servers, ip)
		}
	}
	return servers
}

// ReleaseDNS implements containernet.Bridge.
func (linux) ReleaseDNS(ctx context.Context, h containernet.Host) error {
	_, err := dnsTable(h, nil).edit(ctx, chain.repairs)
	_, nftErr := editNFT(ctx, h, "add table ip meshkv; add chain ip meshkv dns; flush chain ip meshkv dns\n")
	return errors.Join(err, nftErr)
}
