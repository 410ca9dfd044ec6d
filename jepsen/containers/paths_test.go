//go:build linux && integration

package containers

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
)

// awaitOnlyProblem waits until "net status" on h reports one problem, of that kind and with that text.
func (h *host) awaitOnlyProblem(kind, text string) {
	h.t.Helper()
	await(h.t, func() error {
		out, _ := h.try("sh", "-c", "meshkv net status -o json 2>/dev/null")
		var r struct {
			Problems []struct{ Kind, Problem string }
		}
		err := json.Unmarshal([]byte(out), &r)
		if len(r.Problems) != 1 || r.Problems[0].Kind != kind || !strings.Contains(r.Problems[0].Problem, text) {
			return fmt.Errorf("%s reports %+v (%v), want only %s: %s", h.name, r.Problems, err, kind, text)
		}
		return nil
	})
}

// Each fault of a real kernel is named, alone. The network heals a black hole by itself.
func TestWireGuardFaults(t *testing.T) {
	t.Parallel()
	need(t)
	s := newSite(t)
	a, b := s.add("h1", containernet.CNI), s.add("h2", containernet.CNI)
	a.useWireGuard()
	a.startDaemon()
	b.startDaemon()
	awaitHealthy(t, a, b)
	// The host's own mount and PID namespaces contain only its own tunnel process.
	const tunnelProcess = `$(grep -lPa '^meshkv\x00net\x00wireguard' /proc/[0-9]*/cmdline | cut -d/ -f3)`
	filter := func(rule string) string {
		return "nft 'add table inet fault; add chain inet fault in { type filter hook prerouting priority -500; }; add rule inet fault in " + rule + "'"
	}
	const unfilter = "nft delete table inet fault"
	subnet := b.record().Subnet
	for _, c := range []struct {
		on           *host
		inject, heal string
		kind, text   string
	}{
		{a, "ip route add default dev eth0 table 51820; ip rule add pref 50 lookup 51820", "ip rule del pref 50", "net-route", "'pref 50 lookup 51820'"},
		{a, fmt.Sprintf("ip route add %v dev eth0", subnet), fmt.Sprintf("ip route del %v", subnet), "net-route", fmt.Sprintf("the route to %v on eth0", subnet)},
		{b, filter("udp dport 7952 numgen inc mod 4 == 0 drop"), unfilter, "net-loss", "loses packets"},
		{b, filter("iifname meshkv-wg icmp type echo-request drop"), unfilter, "net-unknown", "its port was open"},
		{b, filter("udp dport 7952 drop"), unfilter, "net-wireguard", "no WireGuard handshake"},
		{b, filter("iifname eth0 drop"), unfilter, "net-host", "h2"},
	} {
		c.on.run("sh", "-ec", c.inject)
		a.awaitOnlyProblem(c.kind, c.text)
		c.on.run("sh", "-ec", c.heal)
		awaitHealthy(t, a, b)
	}

	if pid := strings.TrimSpace(a.run("sh", "-c", "echo "+tunnelProcess)); pid != "" { // unless the kernel has WireGuard
		a.run("sh", "-c", "kill -STOP "+pid)
		await(t, func() error { return a.fails(1, "'meshkv net wireguard' does not respond", "meshkv", "net", "status") })
		a.run("sh", "-c", "kill -KILL "+pid)
		awaitHealthy(t, a, b)
	}

	b.run("sh", "-ec", filter("udp dport 7952 ip length > 1350 drop"))
	a.daemon.stop(syscall.SIGTERM) // a restart tests the MTU at once
	a.startDaemon()
	a.awaitOutput("mtu 1280", "ip", "route", "get", subnet.Addr().String())
	awaitHealthy(t, a, b)

	// No agent is refused if a clone starts only its tunnel.
	clone := s.addBare("clone", containernet.CNI)
	must(t, os.CopyFS(filepath.Join(clone.disk, "lib/meshkv-net"), os.DirFS(filepath.Join(b.disk, "lib/meshkv-net"))))
	clone.startDaemon()
	a.awaitOnlyProblem("net-clone", "two machines use the WireGuard key of h2")
}

// A host that has only IPv6 uses strong keyspaces and the tunnel, with a server that advertises IPv4.
func TestOnlyIPv6(t *testing.T) {
	t.Parallel()
	need(t)
	s := newSite(t)
	server, member := s.addBare("s1", containernet.CNI), s.addBare("v6", containernet.CNI)
	for i, h := range []*host{server, member} {
		h.run("sh", "-ec", fmt.Sprintf("echo 0 >/proc/sys/net/ipv6/conf/all/disable_ipv6; ip addr add 2001:db8::%d/64 dev eth0 nodad", i+1))
	}
	member.run("ip", "-4", "addr", "flush", "dev", "eth0")
	token, _, _ := strings.Cut(server.enroll("--init").run("meshkv", "join-token", "-o", "raw"), "@")
	member.enroll("--join=" + token + "@[2001:db8::1]:7950")
	server.useWireGuard()
	server.startDaemon()
	member.startDaemon() // allocates its subnet in a strong keyspace
	awaitHealthy(t, server, member)
	for _, h := range []*host{server, member} {
		if out := h.run("meshkv", "members", "-o", "json"); strings.Contains(out, `"relay"`) || strings.Contains(out, `"gateway"`) {
			t.Errorf("%s sees a detour: %s", h.name, out)
		}
	}
}
