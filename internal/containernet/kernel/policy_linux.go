package kernel

import (
	"bytes"
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
)

// The priorities of the routing rules. They precede those of Tailscale, OpenVPN and most manuals.
const (
	genuinePriority   = 71 + iota // packets with a genuine source skip the next priority
	forgedPriority                // drops the other packets of named networks
	publishedPriority             // lets packets with publishedMark pass
	networkPriority               // drops the packets for other networks
	rangePriority                 // keeps a VPN's rule from taking the packets for containers
)

const (
	// firstTable is the routing table of the first slot. Such a table has no devices: it drops the
	// packets for other networks, and throws the others back to the rules.
	firstTable = 79500
	// unallocatedTable is a dead end for the addresses that containers may get later.
	unallocatedTable = firstTable + containernet.MaxNamed
	// publishedMark is the bit of the packet mark that markPublished sets.
	publishedMark = 0x80
)

// A rule is a routing rule. Without a target or a table, it drops packets.
type rule struct {
	priority      int
	from, to      netip.Prefix
	device        string // on which the packet has arrived
	mark          uint32
	target, table int
	unmarked      bool // it matches only packets without publishedMark
}

// A route has a device only if its kind is unicast. See environment.linkFor.
type route struct {
	table, kind int
	to          netip.Prefix
}

// A policy holds the routing rules of a host, and the routes that they use. They drop packets even
// before the devices exist, and are not affected by a reload of the firewall.
type policy struct {
	rules  []rule
	routes []route
	environment
}

// An environment is what a policy depends on, besides the host's record.
type environment struct {
	wireGuard, tunnel int // the indexes of the WireGuard device and of the current tunnel; 0 unless it is up
}

func readEnvironment(h containernet.Host) environment {
	return environment{indexIfUp(containernet.WireGuardName), indexIfUp(h.Device())}
}

// hasStrictFilter reports whether a device of another program has a strict reverse path filter.
func hasStrictFilter() bool {
	const dir = "/proc/sys/net/ipv4/conf"
	filterOf := func(device string) string {
		text, _ := os.ReadFile(filepath.Join(dir, device, "rp_filter")) // the device may be gone
		return string(text)
	}
	devices, _ := os.ReadDir(dir) // enableSysctl reports an error
	all := filterOf("all")
	return slices.ContainsFunc(devices, func(d fs.DirEntry) bool {
		return !isOwnDevice(d.Name()) && !slices.Contains([]string{"all", "default", "lo"}, d.Name()) && max(all, filterOf(d.Name())) == "1\n"
	})
}

func indexIfUp(device string) int {
	link, err := netlink.LinkByName(device)
	if err != nil || link.Attrs().Flags&net.FlagUp == 0 { // Configure reports a missing device
		return 0
	}
	return link.Attrs().Index
}

// linkFor returns the device of the unicast routes in a table, or 0. In the main table, VXLAN has its own routes.
func (e environment) linkFor(table int) int {
	if table == unix.RT_TABLE_MAIN {
		return e.wireGuard
	}
	return e.tunnel
}

// guardedRanges returns the addresses whose packets may leave only through the network's devices.
// It omits the parts of the shared range for which another program has a more specific route, in
// any table: the host may have moved into a LAN that overlaps the range, or may run k3s.
func guardedRanges(h containernet.Host) (guarded []netip.Prefix, err error) {
	if h.WireGuard == nil && !h.Block().IsValid() { // there is neither encryption nor isolation to protect
		return nil, nil
	}
	routes, err := linux{}.ForeignRoutes()
	holes := h.AllowedRoutes()
	for _, r := range routes {
		if r.Prefix.Bits() > h.Network.Range.Bits() {
			holes = append(holes, r.Prefix)
		}
	}
	return append(containernet.Subtract(h.Network.Range, holes), h.Blocks()...), err
}

// reservedRanges returns the parts of the second range that the host may reach, but its containers may not.
func reservedRanges(h containernet.Host) (reserved []netip.Prefix) {
	for _, r := range h.Unallocated() {
		reserved = append(reserved, containernet.Subtract(r, h.Policy.AllowedRoutes)...)
	}
	return reserved
}

func isOwnDevice(name string) bool {
	return strings.HasPrefix(name, tunnelPrefix) || name == containernet.BridgeName || namedBridge.MatchString(name)
}

func policyFor(h containernet.Host, guarded []netip.Prefix, e environment) policy {
	// Even without a tunnel, no packet for another host may leave through the default gateway.
	p := policy{environment: e, routes: []route{{unix.RT_TABLE_MAIN, unix.RTN_UNREACHABLE, h.Network.Range}}}
	for _, r := range guarded {
		p.rules = append(p.rules, rule{priority: rangePriority, to: r, table: unix.RT_TABLE_MAIN})
	}
	if len(guarded) > 0 {
		for _, s := range h.Segments() { // for the queries that no firewall rule has redirected
			p.rules = append(p.rules, rule{priority: networkPriority, to: netip.PrefixFrom(containernet.DNSAddr, 32), device: s.Bridge})
		}
	}
	if !h.Named.Range.IsValid() {
		return p
	}
	blocks := h.Blocks()
	p.addBlocks(h, blocks)
	taken := append(slices.Clip(blocks), h.Network.Range)
	for _, s := range h.NamedSegments() {
		p.addSegment(s, taken)
	}
	p.addDeadEnds(h)
	return p
}

// intoTunnel routes a prefix into the tunnel. While there is none, a route of the given kind drops the packets.
func (p *policy) intoTunnel(table, kind int, to netip.Prefix) {
	if p.linkFor(table) != 0 {
		p.routes = append(p.routes, route{table, unix.RTN_UNICAST, to})
	}
	p.routes = append(p.routes, route{table, kind, to})
}

// addBlocks takes the allocated blocks, and leaves the rest of the second range to the host.
func (p *policy) addBlocks(h containernet.Host, blocks []netip.Prefix) {
	p.rules = append(p.rules,
		rule{priority: publishedPriority, to: h.Subnet, mark: publishedMark, table: unix.RT_TABLE_MAIN},
		rule{priority: publishedPriority, to: h.Block(), mark: publishedMark, table: unix.RT_TABLE_MAIN},
		rule{priority: forgedPriority, from: h.Named.Range, device: containernet.WireGuardName},
		rule{priority: forgedPriority, from: h.Named.Range, device: containernet.TunnelName})
	for _, block := range blocks {
		p.intoTunnel(unix.RT_TABLE_MAIN, unix.RTN_UNREACHABLE, block)
		for _, device := range []string{"lo", containernet.WireGuardName, containernet.TunnelName} {
			p.rules = append(p.rules, rule{priority: genuinePriority, from: block, device: device, target: publishedPriority})
		}
		p.rules = append(p.rules, rule{priority: forgedPriority, from: block}, rule{priority: networkPriority, to: block, device: containernet.BridgeName})
	}
}

// addSegment lets a named network reach only its own subnets among the taken addresses.
func (p *policy) addSegment(s containernet.Segment, taken []netip.Prefix) {
	table := firstTable + s.Slot
	p.rules = append(p.rules,
		rule{priority: genuinePriority, from: s.Subnet, device: s.Bridge, target: publishedPriority},
		rule{priority: forgedPriority, device: s.Bridge},
		rule{priority: networkPriority, device: s.Bridge, table: table})
	for _, r := range taken {
		p.routes = append(p.routes, route{table, unix.RTN_BLACKHOLE, r})
	}
	p.routes = append(p.routes, route{table, unix.RTN_THROW, s.Subnet})
	for _, peer := range s.Peers { // the gateway there is the other host itself
		p.routes = append(p.routes, route{table, unix.RTN_BLACKHOLE, netip.PrefixFrom(peer.Addr().Next(), 32)}, route{table, unix.RTN_THROW, peer})
	}
}

// addDeadEnds keeps containers from the addresses to which only their published ports may reply.
//
// The reverse path filter checks a client's request by routing a reply, which lacks publishedMark. A
// blackhole would fail that check, so the routes lead into the tunnel, which has no peer for them.
// A strict filter rejects that too.
func (p *policy) addDeadEnds(h containernet.Host) {
	for _, r := range reservedRanges(h) {
		p.intoTunnel(unallocatedTable, unix.RTN_BLACKHOLE, r)
	}
	for _, s := range h.Segments() {
		p.rules = append(p.rules, rule{priority: networkPriority, device: s.Bridge, unmarked: true, table: unallocatedTable})
	}
}

func configurePolicy(h containernet.Host, guarded []netip.Prefix) (changed bool, err error) {
	changed, err = policyFor(h, guarded, readEnvironment(h)).install()
	if !h.Named.Range.IsValid() {
		return changed, err
	}
	// The reverse path filter applies a network's table to the packets that arrive for it, by
	// routing an imaginary reply. On a bridge, that reply must keep publishedMark.
	errs := []error{err, enableSysctl(containernet.WireGuardName, "rp_filter", "2"), enableSysctl(containernet.TunnelName, "rp_filter", "2")}
	for _, s := range h.Segments() {
		errs = append(errs, enableSysctl(s.Bridge, "src_valid_mark", "1"))
	}
	return changed, errors.Join(errs...)
}

// enableSysctl changes a setting of a device if the device exists, and the setting is 0.
func enableSysctl(device, name, value string) error {
	path := filepath.Join("/proc/sys/net/ipv4/conf", device, name)
	text, err := os.ReadFile(path)
	if bytes.HasPrefix(text, []byte("0")) {
		err = os.WriteFile(path, []byte(value), 0)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
