//go:build linux && integration

package containers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

func TestPublishedPortsOfOwnHost(t *testing.T) {
	a, b := newPair(t, containernet.Docker, containernet.Podman)
	createNetwork("one", a, b)
	createNetwork("two", a, b)
	a.run("docker", "network", "create", "plain")
	networks := []string{"plain", "meshkv", "one", "two"}
	for i, network := range networks {
		a.runScript("on-"+network, "echo "+network+" >/index.html; httpd -f -p 80", "--network", network, "-p", fmt.Sprint(7000+i, ":80"))
	}
	a.run("docker", "network", "connect", "two", "on-one")
	for _, from := range networks[1:] {
		for i, to := range networks {
			a.awaitOutput(to+"!", "docker", "exec", "on-"+from, "/bin/sh", "-c", fmt.Sprintf(`echo "$(timeout 2 wget -qO- %v:%d)!"`, a.addr, 7000+i))
		}
	}
}

// The server sees the client's address, whether or not it is on the client's network too.
func TestPublishedPortKeepsTheSourceAddress(t *testing.T) {
	h, back, front := newTwoLegged(t)
	onBack, onFront := h.endpointAt("back", back.addr.Next()), h.endpointAt("front", front.addr.Next())
	listeners := map[uint16]net.Listener{80: back.publish("80"), 81: front.publish("81"), 82: onBack.publish("82")}
	clients := map[uint16]*container{80: onFront, 81: onBack, 82: onFront}
	h.startDaemon()
	ctx, cancel := context.WithTimeout(t.Context(), awaitTimeout)
	defer cancel()
	for port, client := range clients {
		conn, err := client.ns.DialContext(ctx, "tcp4", netip.AddrPortFrom(h.addr, port).String())
		must(t, err)
		defer conn.Close()
		accepted, err := listeners[port].Accept()
		must(t, err)
		defer accepted.Close()
		if got := netip.MustParseAddrPort(accepted.RemoteAddr().String()).Addr(); got != client.addr {
			t.Errorf("port %d: the server sees %v, want %v", port, got, client.addr)
		}
	}
}

// The port is published on the network without the default route, and the server does not choose its source address.
func TestPublishedUDPPortAnswers(t *testing.T) {
	h, back, front := newTwoLegged(t)
	server := listenUDP(t, back.ns, ":5000")
	h.run("iptables", "-t", "nat", "-A", "PREROUTING", "-d", h.addr.String(), "-p", "udp", "--dport", "9000", "-j", "DNAT", "--to", front.addr.String()+":5000")
	h.startDaemon()
	h.in(back.ns).awaitOutput("32765", "ip", "rule")
	client := listenUDP(t, h.site.outside, ":5002")
	await(t, func() error {
		return exchangeUDP(client, server, netip.AddrPortFrom(gateway, 5002), netip.AddrPortFrom(h.addr, 9000))
	})
}

// The client is on the server's other network, to which the server has a direct route.
func TestPublishedUDPPortAnswersHairpinRequests(t *testing.T) {
	h, back, front := newTwoLegged(t)
	onBack, onFront := h.endpointAt("back", back.addr.Next()), h.endpointAt("front", front.addr.Next())
	cases := []struct {
		port      uint16
		listen    netip.Addr
		published netip.Addr
		direct    netip.Addr // the server's address on the client's network, if it listens there
		client    *container
	}{
		{5000, netip.IPv4Unspecified(), back.addr, front.addr, onFront},
		{5001, netip.IPv4Unspecified(), front.addr, back.addr, onBack},
		{5002, back.addr, back.addr, netip.Addr{}, onFront},
	}
	for _, c := range cases {
		h.run("iptables", "-t", "nat", "-A", "PREROUTING", "-d", h.addr.String(), "-p", "udp", "--dport", fmt.Sprint(c.port+1000),
			"-j", "DNAT", "--to", netip.AddrPortFrom(c.published, c.port).String())
	}
	inside := h.in(back.ns)
	inside.run("sh", "-ec", "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter; iptables -t nat -A OUTPUT -d 127.0.0.11 -j DNAT --to 127.0.0.1") // Docker's resolver enables conntrack
	h.startDaemon()
	for _, c := range cases {
		clientAddr, public := netip.AddrPortFrom(c.client.addr, c.port+2000), netip.AddrPortFrom(h.addr, c.port+1000)
		server, client := listenUDP(t, back.ns, netip.AddrPortFrom(c.listen, c.port).String()), listenUDP(t, c.client.ns, clientAddr.String())
		await(t, func() error { return exchangeUDP(client, server, clientAddr, public) })
		if !c.direct.IsValid() {
			continue
		}
		// The port still sends directly to the client's other sockets, and answers direct requests directly.
		direct, otherAddr := netip.AddrPortFrom(c.direct, c.port), netip.AddrPortFrom(c.client.addr, c.port+3000)
		must(t, exchangeUDP(server, listenUDP(t, c.client.ns, otherAddr.String()), direct, otherAddr))
		// The direct reply stays direct, although a hairpin request overtakes it.
		must(t, sendUDP(client, server, clientAddr, direct))
		must(t, sendUDP(client, server, clientAddr, public))
		if err := sendUDP(server, client, direct, clientAddr); err != nil {
			t.Errorf("direct reply from port %d after a hairpin request: %v", c.port, err)
		}
		newAddr := netip.AddrPortFrom(c.client.addr, c.port+4000)
		must(t, exchangeUDP(listenUDP(t, c.client.ns, newAddr.String()), server, newAddr, public))
	}

	// A port that is published later is added to the table.
	h.daemon.stop(syscall.SIGTERM)
	h.run("iptables", "-t", "nat", "-A", "PREROUTING", "-d", h.addr.String(), "-p", "udp", "--dport", "6003", "-j", "DNAT", "--to", back.addr.String()+":5003")
	h.startDaemon()
	server, clientAddr := listenUDP(t, back.ns, ":5003"), netip.AddrPortFrom(onFront.addr, 7003)
	client := listenUDP(t, onFront.ns, clientAddr.String())
	await(t, func() error { return exchangeUDP(client, server, clientAddr, netip.AddrPortFrom(h.addr, 6003)) })

	// A client on both networks sends directly from its address on one network to the server's address on the other.
	s := h.segment("back")
	// With br_netfilter, the host would drop such a request.
	h.run("sh", "-c", `[ ! -e "$0" ] || echo 0 >"$0"`, "/proc/sys/net/bridge/bridge-nf-call-iptables")
	must(t, netlab.Plug(h.ns, s.Bridge, netlab.Port{Name: "third", Inside: onFront.ns, Link: "eth1", Addr: netip.PrefixFrom(onBack.addr.Next(), s.Subnet.Bits())}))
	for _, ns := range []netlab.Namespace{back.ns, onFront.ns} {
		h.in(ns).run("sh", "-c", "echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter")
	}
	clientAddr = netip.AddrPortFrom(onFront.addr, 7004)
	client = listenUDP(t, onFront.ns, clientAddr.String())
	must(t, sendUDP(client, server, clientAddr, netip.AddrPortFrom(back.addr, 5003)))
	if err := sendUDP(server, client, netip.AddrPortFrom(front.addr, 5003), clientAddr); err != nil {
		t.Errorf("direct reply from a published port: %v", err)
	}
	h.in(onFront.ns).run("sh", "-c", "echo 63 >/proc/sys/net/ipv4/ip_default_ttl") // so that only the port differs from a hairpin request
	unpublished := netip.AddrPortFrom(back.addr, 5004)
	if err := exchangeUDP(client, listenUDP(t, back.ns, unpublished.String()), clientAddr, unpublished); err != nil {
		t.Errorf("direct request to an unpublished port: %v", err)
	}

	inside.run("ip", "link", "del", "eth1")
	await(t, func() error {
		return inside.fails(1, "", "sh", "-c", "(ip rule; nft list tables) | grep -e fwmark -e meshkv")
	})
}

// The daemon warns once if nft rejects the hairpin table, and the host stays healthy.
func TestHairpinTableIsOptional(t *testing.T) {
	h, back, _ := newTwoLegged(t)
	h.run("iptables", "-t", "nat", "-A", "PREROUTING", "-d", h.addr.String(), "-p", "udp", "--dport", "6000", "-j", "DNAT", "--to", back.addr.String()+":5000")
	const oldNft = `#!/bin/sh
[ "$1" = --check ] || PATH=${PATH#*:} exec nft "$@"
echo check >>/run/old/calls; echo too old >&2; exit 1`
	h.run("sh", "-ec", `mkdir /run/old; echo "$0" >/run/old/nft; chmod +x /run/old/nft`, oldNft)
	h.daemon = h.start("net", "sh", "-c", `PATH=/run/old:$PATH exec meshkv net run --runtime "$0"`, h.runtime)
	h.in(back.ns).awaitOutput("sport 5000", "ip", "rule")
	createNetwork("another", h) // causes another pass over the containers
	awaitHealthy(t, h)
	log, err := os.ReadFile(filepath.Join(h.disk, "net.log"))
	must(t, err)
	if calls := h.run("cat", "/run/old/calls"); calls != "check" || strings.Count(string(log), "too old") != 1 {
		t.Errorf("got the calls %q, want one check and one warning; log:\n%s", calls, log)
	}
}

// The port is published on an internal network, and sends its first packet before the daemon runs.
func TestPublishedUDPPortSendsFirst(t *testing.T) {
	h, back, _ := newTwoLegged(t, "--internal")
	inside, confined := h.in(back.ns), h.endpointAt("back", back.addr.Next())
	inside.run("sh", "-ec", "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter; iptables -t nat -A OUTPUT -d 127.0.0.11 -j DNAT --to 127.0.0.1") // Docker's resolver enables conntrack
	h.run("iptables", "-t", "nat", "-A", "PREROUTING", "-d", h.addr.String(), "-p", "udp", "--dport", "5000", "-j", "DNAT", "--to", back.addr.String()+":5000")
	port, peer, client := listenUDP(t, back.ns, ":5000"), listenUDP(t, h.site.outside, ":5001"), listenUDP(t, h.site.outside, ":5002")
	public, peerAddr := netip.AddrPortFrom(h.addr, 5000), netip.AddrPortFrom(gateway, 5001)
	if exchangeUDP(port, peer, public, peerAddr) == nil {
		t.Fatal("a packet has left the internal network")
	}
	h.startDaemon()
	await(t, func() error { return exchangeUDP(port, peer, public, peerAddr) })
	await(t, func() error { return exchangeUDP(client, port, netip.AddrPortFrom(gateway, 5002), public) })
	if !arrives(t, back.ns, confined.ns, confined.addr) || arrives(t, confined.ns, h.site.outside, gateway) {
		t.Error("a neighbor on the internal network is unreachable, or reaches the outside")
	}
	inside.run("ip", "link", "del", "eth1")
	await(t, func() error {
		return inside.fails(1, "", "sh", "-c", "(ip rule; iptables-save) | grep -e fwmark -e MESHKV")
	})
}

// exchangeUDP sends a request and a reply, and checks the address at which each side sees the other.
func exchangeUDP(client, server net.PacketConn, clientAddr, serverAddr netip.AddrPort) error {
	if err := sendUDP(client, server, clientAddr, serverAddr); err != nil {
		return err
	}
	return sendUDP(server, client, serverAddr, clientAddr)
}

// sendUDP sends one packet to destination, and checks that it arrives from source.
func sendUDP(from, to net.PacketConn, source, destination netip.AddrPort) error {
	_, err := from.WriteTo([]byte("x"), net.UDPAddrFromAddrPort(destination))
	if err = errors.Join(err, to.SetReadDeadline(time.Now().Add(time.Second))); err != nil {
		return err
	}
	_, got, err := to.ReadFrom(make([]byte, 1))
	if err == nil && got.String() != source.String() {
		err = fmt.Errorf("got a packet from %v, want %v", got, source)
	}
	return err
}
