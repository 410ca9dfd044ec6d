//go:build linux && integration

package containers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/containernet"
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
	client, err := h.site.outside.DialContext(t.Context(), "udp4", h.addr.String()+":9000")
	must(t, err)
	defer client.Close()
	deadline, buf := time.Now().Add(awaitTimeout), make([]byte, 16)
	must(t, errors.Join(server.SetDeadline(deadline), client.SetDeadline(deadline)))
	_, err = client.Write([]byte("ping"))
	must(t, err)
	n, from, err := server.ReadFrom(buf)
	must(t, err)
	_, err = server.WriteTo(buf[:n], from)
	must(t, err)
	_, err = client.Read(buf)
	must(t, err)
}
