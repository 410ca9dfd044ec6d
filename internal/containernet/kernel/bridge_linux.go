package kernel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/endpoint/dns"
)

// repairBridges restores the address of each bridge that has containers. A bridge without
// any may be one that the runtime is still setting up.
func repairBridges(h containernet.Host) (repaired bool, err error) {
	links, err := listLinks()
	errs := []error{err}
	for _, s := range h.Segments() {
		bridge, ports := portsOf(links, s.Bridge)
		if len(ports) == 0 {
			continue
		}
		if err := netlink.AddrAdd(bridge, &netlink.Addr{IPNet: vxlan.IPNet(netip.PrefixFrom(s.Gateway(), s.Subnet.Bits()))}); !errors.Is(err, unix.EEXIST) {
			repaired, errs = true, append(errs, err)
		}
		if bridge.Attrs().Flags&net.FlagUp == 0 {
			repaired, errs = true, append(errs, netlink.LinkSetUp(bridge))
		}
	}
	if h.Runtime == containernet.CNI { // engines delete their bridges themselves
		errs = append(errs, removeNamedBridges(links, h.NamedSegments()))
	}
	return repaired, errors.Join(errs...)
}

// removeNamedBridges deletes the bridges of named networks, except for those of the given segments.
func removeNamedBridges(links []netlink.Link, keep []containernet.Segment) (err error) {
	for _, link := range links {
		name := link.Attrs().Name
		wanted := slices.ContainsFunc(keep, func(s containernet.Segment) bool { return s.Bridge == name })
		if !wanted && link.Type() == "bridge" && namedBridge.MatchString(name) {
			err = errors.Join(err, netlink.LinkDel(link))
		}
	}
	return err
}

var namedBridge = regexp.MustCompile(`^` + containernet.NamedBridgePrefix + `[0-9a-f]{8}$`)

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

// namedFallback is like fallbackTable, for the named networks.
var namedFallback = chain{"FORWARD", []string{
	"-i " + namedBridges + " -j ACCEPT",
	"-o " + namedBridges + " -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT",
}}

// appendIf returns appendMissing if c is wanted, and otherwise deletePresent.
func (c chain) appendIf(wanted bool) func(listing string) []string {
	if wanted {
		return c.appendMissing
	}
	return c.deletePresent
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
	var named, forwarded, local []string
	for _, server := range append([]netip.Addr{containernet.DNSAddr}, servers...) {
		var bridges []string // which cannot rely on the gateway
		if server == containernet.DNSAddr {
			bridges = engineBridges(h)
		}
		if server != h.Gateway() && h.Block().IsValid() {
			bridges = append(bridges, namedBridges)
		}
		for _, protocol := range []string{"udp", "tcp"} {
			redirect := fmt.Sprintf("-p %s -m %[1]s --dport 53 -j DNAT --to-destination %v:%d", protocol, h.Gateway(), h.ResolverPort())
			for _, bridge := range bridges {
				named = append(named, fmt.Sprintf("-d %v/32 -i %s -p %s -m %[3]s --dport 53 -j DNAT --to-destination %v:%d", server, bridge, protocol, h.TunnelAddr(), h.ResolverPort()))
			}
			if server == containernet.DNSAddr || server == h.Gateway() {
				local = append(local, fmt.Sprintf("-d %v/32 %s", server, redirect))
			} else {
				forwarded = append(forwarded, fmt.Sprintf("-d %v/32 -i %s %s", server, containernet.BridgeName, redirect))
			}
		}
	}
	return table{"nat", []chain{{"PREROUTING", slices.Concat(named, forwarded, local)}, {"OUTPUT", local}}}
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
			return h.Network.Range.Contains(ip) || slices.ContainsFunc(h.Blocks(), func(b netip.Prefix) bool { return b.Contains(ip) }) ||
				slices.ContainsFunc(own, func(a net.Addr) bool { return a.(*net.IPNet).IP.Equal(ip.AsSlice()) })
		})...)
	}
	if changed, err = dnsTable(h, servers).edit(ctx, chain.repairs); !changed {
		return false, err
	}
	// The rules apply only to new flows, and clients such as nginx send all queries from one socket.
	for _, source := range []netip.Prefix{h.Subnet, h.Block()} {
		if !source.IsValid() || err != nil {
			continue
		}
		var flows netlink.ConntrackFilter
		err = errors.Join(flows.AddProtocol(unix.IPPROTO_UDP), flows.AddPort(netlink.ConntrackOrigDstPort, 53),
			flows.AddIPNet(netlink.ConntrackOrigSrcIP, vxlan.IPNet(source)), flows.AddIP(netlink.ConntrackReplySrcIP, h.Gateway().AsSlice()))
		if err == nil {
			_, err = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, &flows)
		}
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

// releaseScript waits until its input is closed, which the kernel does when the daemon dies. It
// then runs its first argument with iptables-restore, and its second with nft. An older version
// may be started at once, so the script survives the signals that stop the daemon.
const releaseScript = `trap '' HUP INT TERM
read -r _
[ -z "$2" ] || nft "$2" 2>/dev/null
printf %s "$1" | iptables-restore -w 10 --noflush`

// HoldDNS implements containernet.Bridge.
func (linux) HoldDNS(h containernet.Host) (release func() error, err error) {
	h.Named = containernet.Named{} // they may change, and have no other name server to reach
	t := dnsTable(h, nil)
	var commands []string
	for _, c := range t.chains {
		commands = append(commands, c.fill()...)
	}
	var nft string
	if needsNFT(h) {
		nft = "flush chain ip meshkv dns" // fails only if there is no such chain
	}
	cmd := exec.Command("/bin/sh", "-c", releaseScript, "meshkv-release-dns", t.script(commands), nft)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start the process that ends the redirection of DNS: %w", err)
	}
	return func() error { return errors.Join(input.Close(), cmd.Wait()) }, nil
}
