//go:build linux

// Package nat tests that nodes behind NAT, which can dial out but cannot be dialed,
// and nodes that reach only some members work as full cluster members. It builds the routers and hosts from network
// namespaces.
package nat

import (
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/process"
)

// A host is a network namespace with one address.
type host struct {
	name     string
	ns       netlab.Namespace
	switchNS netlab.Namespace // namespace of the host's switch, where its port is named after the host
	addr     netip.Addr
}

// A network is a core switch that connects public hosts and NAT routers. Each router
// has its own switch with private hosts.
type network struct {
	hosts      []host
	core       netlab.Switch
	namespaces []netlab.Namespace
}

const (
	kind = "mkvnat"
	wan  = "wan"
	lan  = "lan"
)

// privateAddr returns an address in a router's LAN. As with home routers, all LANs use
// the same subnet.
func privateAddr(i int) netip.Addr { return netip.AddrFrom4([4]byte{192, 168, 77, byte(i)}) }
func publicAddr(i int) netip.Addr  { return netip.AddrFrom4([4]byte{10, 250, 0, byte(i)}) }

// masquerade is a router's nftables ruleset. It admits inbound packets only for
// established connections. The %s restricts the outbound protocols: every router but
// the first blocks UDP.
const masquerade = `table ip nat {
	chain out { type nat hook postrouting priority 100; oifname "wan" masquerade; }
	chain through { type filter hook forward priority 0; policy drop; ct state established,related accept; iifname "lan" %saccept; }
}
`

// newNetwork creates openHosts public hosts (o1, o2, ...) and the given number of
// routers, with perRouter hosts behind each (a1, a2, b1, ...). The caller must close
// the network, even on error.
func newNetwork(openHosts, routers, perRouter int) (*network, error) {
	n := &network{}
	if err := process.RemoveLeftovers(kind); err != nil {
		return n, err
	}
	core, err := n.newSwitch("core")
	if err != nil {
		return n, err
	}
	n.core = core
	for i := range openHosts {
		// The default gateway does not exist, so packets to private addresses vanish as
		// they would on the internet.
		if err := n.plug(core, host{name: fmt.Sprintf("o%d", i+1), addr: publicAddr(i + 1)}, publicAddr(250)); err != nil {
			return n, err
		}
	}
	for r := range routers {
		letter := string(rune('a' + r))
		only := ""
		if r > 0 {
			only = "meta l4proto tcp "
		}
		inner, err := n.newLAN(letter, publicAddr(100+r), privateAddr(1), fmt.Sprintf(masquerade, only))
		if err != nil {
			return n, err
		}
		for i := range perRouter {
			if err := n.plug(inner, host{name: fmt.Sprintf("%s%d", letter, i+1), addr: privateAddr(i + 2)}, privateAddr(1)); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

// newLAN creates a router with the given addresses and nftables ruleset, and returns the
// switch behind it.
func (n *network) newLAN(name string, outside, inside netip.Addr, rules string) (netlab.Switch, error) {
	router, err := n.namespace("router-" + name)
	if err != nil {
		return netlab.Switch{}, err
	}
	inner, err := n.newSwitch("lan-" + name)
	if err != nil {
		return inner, err
	}
	err = errors.Join(
		n.core.Plug(netlab.Port{Name: "r-" + name, Inside: router, Link: wan, Addr: netip.PrefixFrom(outside, 24), Gateway: publicAddr(250)}),
		inner.Plug(netlab.Port{Name: "router", Inside: router, Link: lan, Addr: netip.PrefixFrom(inside, 24)}),
		router.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) }),
	)
	if err == nil {
		_, err = netlab.Switch{Namespace: router}.NFT(rules, "-f", "-")
	}
	return inner, err
}

func (n *network) namespace(name string) (netlab.Namespace, error) {
	ns := netlab.Namespace{Name: process.NamePrefix(kind) + name}
	n.namespaces = append(n.namespaces, ns)
	return ns, ns.Create()
}

func (n *network) newSwitch(name string) (netlab.Switch, error) {
	s := netlab.Switch{Namespace: netlab.Namespace{Name: process.NamePrefix(kind) + name}}
	n.namespaces = append(n.namespaces, s.Namespace)
	return s, s.Create()
}

func (n *network) plug(s netlab.Switch, h host, gateway netip.Addr) (err error) {
	if h.ns, err = n.namespace(h.name); err != nil {
		return err
	}
	h.switchNS = s.Namespace
	n.hosts = append(n.hosts, h)
	return s.Plug(netlab.Port{Name: h.name, Inside: h.ns, Link: "eth0", Addr: netip.PrefixFrom(h.addr, 24), Gateway: gateway})
}

func (n *network) close() error {
	var errs []error
	for _, ns := range n.namespaces {
		errs = append(errs, ns.Delete())
	}
	return errors.Join(errs...)
}
