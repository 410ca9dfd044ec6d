//go:build linux && integration

package containers

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// createNetwork creates a named network at the first host, and waits until all of them have it.
func createNetwork(name string, hosts ...*host) {
	hosts[0].t.Helper()
	hosts[0].run("meshkv", "net", "create", name)
	hosts[0].awaitOutput(fmt.Sprintf("is ready on %d of", len(hosts)), "meshkv", "net", "create", name)
}

func (h *host) segment(network string) containernet.Segment {
	segments := h.record().Segments()
	return segments[slices.IndexFunc(segments, func(s containernet.Segment) bool { return s.Name == network })]
}

// endpointOn plugs a stand-in for a container into a network. The stand-in has the network's name.
func (h *host) endpointOn(network string) *container {
	s := h.segment(network)
	h.run("sh", "-ec", fmt.Sprintf("ip link add %s up type bridge; ip addr add %v/%d dev %[1]s", s.Bridge, s.Gateway(), s.Subnet.Bits()))
	return h.endpointAt(network, s.Gateway().Next())
}

// endpointAt is like endpointOn, for a network that already has its bridge.
func (h *host) endpointAt(network string, addr netip.Addr) *container {
	s := h.segment(network)
	c := &container{host: h, name: network, ns: newNamespace(), addr: addr}
	must(h.t, c.ns.Create())
	must(h.t, netlab.Plug(h.ns, s.Bridge, netlab.Port{Name: c.ns.Name, Inside: c.ns, Link: "eth0", Addr: netip.PrefixFrom(c.addr, s.Subnet.Bits()), MTU: 1420, Gateway: s.Gateway()}))
	return c
}

// listenUDP binds an address in a namespace, even one that the namespace does not have.
func listenUDP(t testing.TB, ns netlab.Namespace, addr string) (conn net.PacketConn) {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		return errors.Join(c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1) }), err)
	}}
	must(t, ns.Do(func() (err error) { conn, err = config.ListenPacket(context.Background(), "udp4", addr); return err }))
	return conn
}

// expectIsolation sends datagrams from each container to all others, with its own source address and
// with theirs, and from the named networks to the other hosts. A container's name must be that of its
// network. Datagrams reveal a leak even if the replies are dropped.
func expectIsolation(t *testing.T, when string, containers ...*container) {
	t.Helper()
	const port, forbidden = 4000, "forbidden: "
	send := func(from *container, source, to netip.Addr, text string) {
		conn := listenUDP(t, from.ns, source.String()+":0")
		defer conn.Close()
		conn.WriteTo([]byte(text), net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, port))) // fails if the namespace has no route
	}
	inboxes := map[netlab.Namespace]net.PacketConn{}
	for _, c := range containers {
		for _, ns := range []netlab.Namespace{c.ns, c.host.ns} {
			if inboxes[ns] == nil {
				inboxes[ns] = listenUDP(t, ns, fmt.Sprint(":", port))
				defer inboxes[ns].Close()
			}
		}
	}
	// drain returns the datagrams that have arrived, and reports the forbidden ones.
	drain := func(ns netlab.Namespace, wait time.Duration) (texts []string) {
		inboxes[ns].SetReadDeadline(time.Now().Add(wait))
		for buf := make([]byte, 256); ; {
			n, _, err := inboxes[ns].ReadFrom(buf)
			if err != nil {
				return texts
			}
			if texts = append(texts, string(buf[:n])); strings.HasPrefix(string(buf[:n]), forbidden) {
				t.Errorf("%s: %s", when, buf[:n])
			}
		}
	}
	// The allowed datagrams first show that the paths work, and then that the others have had their time.
	sendAllowed := func() {
		for _, from := range containers {
			for _, to := range containers {
				if from == to || from.name != to.name {
					continue
				}
				text := fmt.Sprint(time.Now().UnixNano())
				await(t, func() error {
					if send(from, from.addr, to.addr, text); !slices.Contains(drain(to.ns, 50*time.Millisecond), text) {
						return fmt.Errorf("%s: %s on %s does not reach %s", when, from.name, from.host.name, to.host.name)
					}
					return nil
				})
			}
		}
	}
	sendAllowed()
	for _, from := range containers {
		for _, to := range containers {
			var targets []netip.Addr
			if from.name != to.name {
				targets = append(targets, to.addr)
			}
			if from.host != to.host && from.name != containernet.NetworkName {
				targets = append(targets, to.host.segment(to.name).Gateway(), to.host.record().TunnelAddr())
			}
			for _, source := range containers {
				for _, target := range targets {
					send(from, source.addr, target, fmt.Sprintf("%s%s on %s has reached %v (%s on %s) as %v", forbidden, from.name, from.host.name, target, to.name, to.host.name, source.addr))
				}
			}
		}
	}
	sendAllowed()
	for ns := range inboxes {
		drain(ns, 20*time.Millisecond)
	}
}

// vpnScript imitates a VPN whose routing rule has the priority $0, and sends everything but the LAN to the gateway.
const vpnScript = `ip route replace default via 198.51.100.254 table 52; ip route replace throw 198.51.100.0/24 table 52; ip rule add pref $0 lookup 52`

// The firewall and the routing rules each isolate the networks alone, without the daemon or the agent.
func TestNamedNetworksAreIsolated(t *testing.T) {
	for _, tunnel := range []string{containernet.VXLAN, containernet.WireGuard} {
		t.Run(tunnel, func(t *testing.T) {
			t.Parallel()
			need(t)
			s := newSite(t)
			a, b := s.add("h1", containernet.CNI), s.add("h2", containernet.CNI)
			const state = "for t in raw mangle; do iptables -t $t -S; done; ip rule; ip route show table all | grep -v 'table local'; " + hostState
			before := b.run("sh", "-c", state)
			await(t, func() error { _, err := a.try("meshkv", "net", "init", testRange, "--tunnel", tunnel); return err })
			b.run("sh", "-c", "echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter") // as on Ubuntu
			a.startDaemon()
			b.startDaemon()
			awaitHealthy(t, a, b)
			createNetwork("shop", a, b)
			createNetwork("blog", b, a)
			var all []*container
			for _, h := range s.hosts {
				all = append(all, h.endpointOn("shop"), h.endpointOn("blog"), h.endpointOn(containernet.NetworkName))
			}
			expectIsolation(t, "at first", all...)
			expectSource(t, all[0], all[3].ns, all[3].addr, all[0].addr)
			expectSource(t, all[3], s.outside, gateway, b.addr)
			testPublishedPort(t, s.outside, all[3], all[4], all[5])

			for _, h := range s.hosts {
				h.agent.stop(syscall.SIGKILL)
				h.daemon.stop(syscall.SIGKILL)
				h.run("ip", "rule", "add", "pref", "50", "lookup", "main", "suppress_prefixlength", "0") // as wg-quick does
			}
			expectIsolation(t, "with the routing rules bypassed", all...)
			for _, h := range s.hosts {
				h.run("sh", "-ec", "ip rule del pref 50; nft flush ruleset")
			}
			expectIsolation(t, "without a firewall", all...)
			a.run("sh", "-ec", vpnScript, "5270")
			expectIsolation(t, "under a VPN's rule", all...)

			if tunnel == containernet.WireGuard {
				testGuard(t, all[0], all[2], all[3], all[5])
			}
			for _, h := range s.hosts {
				h.startAgent()
				h.startDaemon()
			}
			expectIsolation(t, "after the restart", all...)
			bridge := b.segment("blog").Bridge
			a.awaitOutput("removed the network blog", "meshkv", "net", "rm", "blog")
			await(t, func() error { return b.fails(1, "does not exist", "ip", "link", "show", bridge) })
			for _, c := range all[3:] {
				must(t, netlab.Unplug(b.ns, c.ns.Name))
			}
			await(t, func() error { _, err := b.try("meshkv", "net", "leave"); return err })
			if after := b.run("sh", "-c", state); after != before {
				t.Errorf("after leaving, the host has\n%s\nbefore joining, it had\n%s", after, before)
			}
			expectFewRepairs(t, a)
		})
	}
}

// expectFewRepairs fails if the kernel prints a rule differently, so that each repair installs it again.
func expectFewRepairs(t *testing.T, h *host) {
	t.Helper()
	await(t, func() error {
		count := func() int {
			log, err := os.ReadFile(filepath.Join(h.disk, "net.log"))
			must(t, err)
			return strings.Count(string(log), "configured the kernel")
		}
		before := count()
		if time.Sleep(5 * time.Second); count() != before {
			return fmt.Errorf("%s keeps repairing the kernel", h.name)
		}
		return nil
	})
}

// testPublishedPort publishes a port as the plugin portmap does, and connects to it from the outside and from other networks.
func testPublishedPort(t *testing.T, outside netlab.Namespace, server *container, clients ...*container) {
	h := server.host
	var l net.Listener
	must(t, server.ns.Do(func() (err error) { l, err = net.Listen("tcp4", ":80"); return err }))
	defer l.Close()
	h.run("iptables", "-t", "nat", "-A", "PREROUTING", "-d", h.addr.String(), "-p", "tcp", "--dport", "8080", "-j", "DNAT", "--to", server.addr.String()+":80")
	for _, from := range append(clients, &container{ns: outside}) {
		ctx, cancel := context.WithTimeout(t.Context(), awaitTimeout)
		conn, err := from.ns.DialContext(ctx, "tcp4", h.addr.String()+":8080")
		cancel()
		must(t, err)
		conn.Close()
	}
}

// testGuard sends packets from a host whose daemon is down, and whose firewall has been flushed,
// under a VPN's rule that precedes all others.
func testGuard(t *testing.T, named, shared, namedPeer, sharedPeer *container) {
	const secret, marker = "payload that must be encrypted", "end of the payloads"
	h := named.host
	h.run("sh", "-ec", vpnScript, "50")
	leaks := func(text string) int64 {
		counts := h.site.captureEach(text, marker)
		readable, ended := &counts[0], &counts[1]
		send := func(from netlab.Namespace, to netip.Addr, text string) {
			conn := listenUDP(t, from, ":0")
			defer conn.Close()
			conn.WriteTo([]byte(text), net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9))) // fails if the firewall drops it
		}
		send(named.ns, namedPeer.addr, text)
		send(shared.ns, sharedPeer.addr, text)
		send(h.ns, sharedPeer.addr, text)
		await(t, func() error {
			if send(h.ns, gateway, marker); ended.Load() < 10 {
				return errors.New("the capture has not ended")
			}
			return nil
		})
		return readable.Load()
	}
	if leaks("control") == 0 {
		t.Error("without the firewall, the capture has no clear text")
	}
	h.run("meshkv", "net", "guard")
	if n := leaks(secret); n > 0 {
		t.Errorf("%d packets on the switch contain the payload", n)
	}
	h.run("ip", "rule", "del", "pref", "50")
}

// arrives reports whether a datagram for addr soon reaches the namespace to.
func arrives(t *testing.T, from, to netlab.Namespace, addr netip.Addr) bool {
	inbox, conn := listenUDP(t, to, ":4001"), listenUDP(t, from, ":0")
	defer inbox.Close()
	defer conn.Close()
	conn.WriteTo([]byte("x"), net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, 4001))) // fails if the host drops it
	inbox.SetDeadline(time.Now().Add(200 * time.Millisecond))
	_, _, err := inbox.ReadFrom(make([]byte, 1))
	return err == nil
}

// A host keeps the more specific routes that other programs have into the range, as with version 0.4.
func TestRoutesIntoTheRange(t *testing.T) {
	t.Parallel()
	need(t)
	s := newSite(t)
	h := s.add("h1", containernet.CNI)
	h.useWireGuard()
	h.startDaemon()
	awaitHealthy(t, h)
	c, router := h.endpoint(), &host{t: t, name: "router", ns: s.outside, init: h.init}
	router.run("sh", "-ec", "for i in 200 201 202; do ip addr add 10.42.$i.1/32 dev eth0; done")
	h.run("sh", "-ec", "ip route add 10.42.200.0/24 via $0; ip route add 10.42.201.0/24 via $0 table 52; ip route add default via $0 table 52; ip rule add pref 5270 lookup 52", gateway.String())
	h.run("ip", "rule", "add", "pref", "5000", "to", "10.42.200.0/24", "lookup", "main")
	for _, text := range []string{"10.42.200.1", "10.42.201.1"} {
		addr := netip.MustParseAddr(text)
		await(t, func() error {
			if !arrives(t, h.ns, s.outside, addr) {
				return fmt.Errorf("the host does not reach %v", addr)
			}
			return nil
		})
		if arrives(t, c.ns, s.outside, addr) {
			t.Errorf("a container's packet for %v has left in clear text", addr)
		}
	}
	h.run("ip", "rule", "add", "pref", "50", "lookup", "52")
	if arrives(t, h.ns, s.outside, netip.MustParseAddr("10.42.202.1")) {
		t.Error("a packet for the rest of the range has left in clear text")
	}
}

// No container reaches the VXLAN port of a host, not even one on the engine's default bridge.
func TestContainersCannotSendVXLAN(t *testing.T) {
	t.Parallel()
	need(t)
	s := newSite(t)
	a, b := s.add("h1", containernet.CNI), s.add("h2", containernet.CNI)
	a.initNetwork()
	a.startDaemon()
	b.startDaemon()
	awaitHealthy(t, a, b)
	createNetwork("shop", a, b)
	named, shared, other := a.endpointOn("shop"), a.endpointOn(containernet.NetworkName), newNamespace()
	a.run("sh", "-ec", "ip link add docker0 up type bridge; ip addr add 172.17.0.1/16 dev docker0; iptables -t nat -A POSTROUTING -s 172.17.0.0/16 -j MASQUERADE")
	must(t, other.Create())
	must(t, netlab.Plug(a.ns, "docker0", netlab.Port{Name: other.Name, Inside: other, Link: "eth0", Addr: netip.MustParsePrefix("172.17.0.2/16"), Gateway: netip.MustParseAddr("172.17.0.1")}))
	for _, h := range s.hosts { // counts the datagrams below, by their length
		h.run("nft", "table ip test { chain in { type filter hook input priority -200; udp dport 4789 udp length 9 counter; }; }")
	}
	for _, from := range []netlab.Namespace{named.ns, shared.ns, other} {
		conn := listenUDP(t, from, ":0")
		defer conn.Close()
		for _, to := range []netip.Addr{a.addr, b.addr, a.segment("shop").Gateway(), a.record().Gateway(), b.record().TunnelAddr()} {
			_, err := conn.WriteTo([]byte("x"), net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, containernet.DefaultPort)))
			must(t, err)
		}
		connect(t, from, b.ns, b.addr) // follows the datagrams
	}
	for _, h := range s.hosts {
		if rules := h.run("nft", "list", "table", "ip", "test"); !strings.Contains(rules, "packets 0 ") {
			t.Errorf("containers have reached the VXLAN port of %s:\n%s", h.name, rules)
		}
	}
}

// Two hosts behind NAT use their named networks over a relay. The relay and one of them run firewalld.
func TestNamedNetworksOverRelay(t *testing.T) {
	need(t)
	needPrograms(t, "dbus-daemon")
	root := unpacked(t, "MESH_FIREWALLD_ROOT")
	t.Parallel()
	internet := newSite(t)
	relay := internet.add("relay", containernet.CNI)
	join := "--join=" + relay.run("meshkv", "join-token", "-o", "raw")
	a := internet.newLAN("198.51.100.100", "192.168.1.254", homeRouter).addBare("a", containernet.CNI).enroll(join)
	b := internet.newLAN("198.51.100.101", "192.168.2.254", homeRouter).addBare("b", containernet.CNI).enroll(join)
	relay.startFirewalld(root)
	a.startFirewalld(root)
	relay.useWireGuard()
	for _, h := range []*host{relay, a, b} {
		h.startDaemon()
	}
	a.awaitPath(b, containernet.PathRelay)
	createNetwork("shop", relay, a, b)
	createNetwork("blog", relay, a, b)
	all := []*container{a.endpointOn("shop"), b.endpointOn("shop"), a.endpointOn("blog"), b.endpointOn("blog"), relay.endpointOn("blog")}
	expectIsolation(t, "at first", all...)
	expectSource(t, all[0], all[1].ns, all[1].addr, all[0].addr)
	expectSource(t, all[0], internet.outside, gateway, netip.MustParseAddr("198.51.100.100"))
	(&host{t: t, name: "shop", ns: all[0].ns, init: a.init}).awaitOutput(gateway.String(), "busybox", "nslookup", "-type=a", "outside.test", containernet.DNSAddr.String())
	a.run("firewall-cmd", "--reload")
	expectIsolation(t, "after a reload", all...)
}

// appFile is the Compose file of the guide, with programs that the test image has.
const appFile = `x-service: &service
  image: localhost/box
  pull_policy: never
  cgroup_parent: %s
  stop_signal: SIGKILL
  dns: 169.254.79.53
services:
  db:
    <<: *service
    command: /bin/busybox nc -ll -p 5432 -e /bin/busybox echo db of ${COMPOSE_PROJECT_NAME}
  web:
    <<: *service
    command: /bin/sleep 3600
    depends_on: [db]
networks:
  default:
    name: ${COMPOSE_PROJECT_NAME}
    external: true
`

func (h *host) compose(project string, args ...string) string {
	h.t.Helper()
	must(h.t, os.WriteFile(h.path("/run/app.yaml"), fmt.Appendf(nil, appFile, os.Getenv(cgroupEnv)), 0o600))
	return h.run(append([]string{"docker-compose", "-f", "/run/app.yaml", "-p", project}, args...)...)
}

// runOnce runs a script in a new container, and returns its output.
func (h *host) runOnce(script string, flags ...string) string {
	args := append([]string{h.runtime, "run", "--rm", "--dns", containernet.DNSAddr.String(), "--cgroup-parent", os.Getenv(cgroupEnv)}, flags...)
	out, err := h.try(append(args, "localhost/box", "/bin/sh", "-c", script)...)
	if err != nil {
		return err.Error()
	}
	return out
}

// adopt returns the running container id, which is on one network.
func (h *host) adopt(id, network string) *container {
	c := &container{host: h, name: network, id: id, ns: newNamespace()}
	pid, addr, _ := strings.Cut(h.run(h.runtime, "inspect", "-f", "{{.State.Pid}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", id), " ")
	c.addr = netip.MustParseAddr(addr)
	must(h.t, os.WriteFile("/run/netns/"+c.ns.Name, nil, 0o600))
	must(h.t, unix.Mount(h.path("/proc/"+pid+"/ns/net"), "/run/netns/"+c.ns.Name, "", unix.MS_BIND, ""))
	return c
}

// askDB prints the reply of the database.
func askDB(name string) string {
	return "nc -w 20 " + name + " 5432 -e /bin/sh -c 'cat >/reply'; cat /reply"
}

// Two Compose projects have a web service on a public host, and a database at home and in a cloud.
func TestTwoApplications(t *testing.T) {
	needRuntimes(t)
	needPrograms(t, "docker-compose")
	dockerRoot, podmanRoot := unpacked(t, "MESH_DOCKER_ROOT"), unpacked(t, "MESH_PODMAN_ROOT")
	t.Parallel()
	internet := newSite(t)
	server, vps := internet.add("s1", containernet.CNI), internet.add("vps", containernet.Docker)
	join := "--join=" + server.run("meshkv", "join-token", "-o", "raw")
	home := internet.newLAN("198.51.100.100", "192.168.1.254", homeRouter).addBare("home", containernet.Docker).enroll(join)
	cloud := internet.newLAN("198.51.100.110", "172.20.0.254", cloudRouter).addBare("cloud", containernet.Podman).enroll(join, "--advertise", "198.51.100.110:7950")
	vps.run("sh", "-ec", useCurrentDocker, dockerRoot, podmanRoot)
	cloud.run("sh", "-ec", useCurrentPodman, podmanRoot)
	server.useWireGuard()
	hosts := []*host{vps, home, cloud}
	for _, h := range hosts {
		h.startEngine()
		h.startDaemon()
	}
	awaitHealthy(t, hosts...)
	server.powerOff() // nothing below needs it

	createNetwork("shop", hosts...)
	createNetwork("blog", home, vps, cloud)
	home.compose("shop", "up", "-d", "db")
	cloud.compose("blog", "up", "-d", "db")
	started := time.Now()
	vps.awaitOutput("blog-db-1", "meshkv", "net", "ls", "blog")
	t.Logf("another host knew the database %v after its start", time.Since(started))
	for _, project := range []string{"shop", "blog"} {
		vps.compose(project, "up", "-d", "--no-deps", "web")
		vps.awaitOutput("db of "+project, "docker", "exec", project+"-web-1", "/bin/sh", "-c", askDB("db"))
	}
	t.Logf("\n%s\n%s", vps.run("meshkv", "net", "ls"), vps.run("meshkv", "net", "ls", "shop"))
	cloud.awaitOutput("shop-db-1", "meshkv", "net", "ls", "shop")
	home.awaitOutput("blog-db-1", "meshkv", "net", "ls", "blog")
	for i := range 50 {
		h, project := hosts[i%3], []string{"shop", "blog"}[i%2]
		if got := h.runOnce(askDB("db"), "--network", project); got != "db of "+project {
			t.Fatalf("start %d: the first connection from %s on %s got %q", i, project, h.name, got)
		}
	}
	expectIsolation(t, "with engines", vps.adopt("shop-web-1", "shop"), vps.adopt("blog-web-1", "blog"), home.adopt("shop-db-1", "shop"), cloud.adopt("blog-db-1", "blog"))
	testNameOfNewContainer(t, vps, home, cloud)
	testSeveralNetworks(t, vps, cloud)
	testLifecycle(t, vps, home)
	awaitHealthy(t, hosts...)
	for _, h := range hosts {
		expectFewRepairs(t, h)
	}
}

// testNameOfNewContainer measures, on the containers' own clock, how soon a running container reaches a new one by name.
func testNameOfNewContainer(t *testing.T, hosts ...*host) {
	createNetwork("fresh", hosts...)
	a, b := hosts[0], hosts[1]
	const uptime = "cut -d' ' -f1 /proc/uptime"
	a.run("docker", "run", "-d", "--name", "client", "--network", "fresh", "--dns", containernet.DNSAddr.String(), "--cgroup-parent", os.Getenv(cgroupEnv), "localhost/box",
		"/bin/sh", "-c", "until nc -w 20 late 80 -e /bin/sh -c 'cat >/reply' 2>/dev/null; do /bin/busybox usleep 50000; done; echo started $(cat /reply), reached $("+uptime+")")
	b.run("docker", "run", "-d", "--name", "late", "--network", "fresh", "--cgroup-parent", os.Getenv(cgroupEnv), "localhost/box",
		"/bin/sh", "-c", "nc -l -p 80 -e /bin/busybox echo $("+uptime+")")
	a.awaitOutput("reached", "docker", "logs", "client")
	t.Log("without a server, in seconds of uptime:", a.run("docker", "logs", "client"))
}

func testSeveralNetworks(t *testing.T, hosts ...*host) {
	for _, h := range hosts {
		got := h.runOnce(askDB("db.shop.meshkv")+";"+askDB("db.blog.meshkv"), "--network", "shop", "--network", "blog", "--network", "meshkv")
		if got != "db of shop\ndb of blog" {
			t.Errorf("a container on three networks of %s got %q", h.name, got)
		}
		if got := h.runOnce("nslookup -type=a outside.test; nslookup -type=a blog-db-1", "--network", "shop"); !strings.Contains(got, gateway.String()) || !strings.Contains(got, "NXDOMAIN") {
			t.Errorf("a container of shop on %s got %q, want an outside address and no container of blog", h.name, got)
		}
	}
}

// testLifecycle covers a paused container, a second database, a name that is taken, and removal.
func testLifecycle(t *testing.T, vps, home *host) {
	home.run("docker", "pause", "shop-db-1")
	vps.awaitPing("shop-web-1", "db", pingUnknown)
	must(t, vps.fails(4, "shop-db-1 on home", "meshkv", "net", "rm", "shop"))
	home.run("docker", "unpause", "shop-db-1")
	vps.awaitPing("shop-web-1", "db", pingReplied)

	vps.compose("shop", "up", "-d", "--force-recreate", "web")
	vps.awaitOutput("the service db of the project shop runs on home and vps", "meshkv", "net", "status")

	home.run("docker", "network", "create", "wiki")
	await(t, func() error {
		return vps.fails(4, "home: the docker network wiki was not created by meshkv", "meshkv", "net", "create", "wiki")
	})
	vps.run("meshkv", "net", "rm", "wiki")

	vps.compose("shop", "down")
	home.compose("shop", "down")
	await(t, func() error { _, err := vps.try("meshkv", "net", "rm", "shop"); return err })
	for _, h := range []*host{vps, home} {
		await(t, func() error { return h.fails(1, "shop", "docker", "network", "inspect", "shop") })
	}
	await(t, func() error { return home.fails(3, "no network", "meshkv", "net", "ls", "wiki") })
	home.run("docker", "network", "inspect", "wiki")
}

// A CNI client starts containers on a named network, and they end without a DEL. An address
// is then freed, unless a published port still leads to it.
func TestNamedNetworkWithCNI(t *testing.T) {
	needRuntimes(t)
	t.Parallel()
	h := newSite(t).add("h1", containernet.CNI)
	h.initNetwork()
	h.startDaemon()
	awaitHealthy(t, h)
	createNetwork("shop", h)
	const add = `ip netns add $0
sed -n '/"type": "bridge"/,/^    }/p' /etc/cni/net.d/90-meshkv-shop.conflist | sed '1i{"cniVersion": "1.0.0", "name": "shop",' | sed '$s/,//' |
	CNI_COMMAND=ADD CNI_CONTAINERID=$0 CNI_NETNS=/run/netns/$0 CNI_IFNAME=eth0 CNI_PATH=/usr/lib/cni /usr/lib/cni/bridge`
	for _, name := range []string{"job", "published", "crashed"} {
		h.run("sh", "-ec", add, name)
	}
	h.run("sh", "-ec", "iptables -t nat -A PREROUTING -p tcp --dport 8080 -j DNAT --to 10.48.0.3:80; ip netns del published")
	h.run("ip", "netns", "del", "crashed")
	h.awaitOutput("10.48.0.2 10.48.0.3 end", "sh", "-c", "cd /run/meshkv-net/shop; echo 10.* end")
	h.awaitOutput("Address: 10.48.0.2", "ip", "netns", "exec", "job", "busybox", "nslookup", "-type=a", "job", containernet.DNSAddr.String())
	must(t, h.fails(4, "job on h1", "meshkv", "net", "rm", "shop"))
	h.run("ip", "netns", "del", "job")
	h.awaitOutput("removed the network", "meshkv", "net", "rm", "shop")

	// The redirection of the gateway's port 53 ends with the daemon, however that ends.
	const redirects = "iptables -t nat -S | grep -c -- '-d 10.42.0.1/32'"
	h.awaitOutput("4", "sh", "-c", redirects)
	h.daemon.stop(syscall.SIGKILL)
	await(t, func() error { return h.fails(1, "0", "sh", "-c", redirects) })
}

// A connection survives the upgrade of both hosts from version 0.4.0, the first named network, and the way back.
func TestUpgradeWithRunningContainers(t *testing.T) {
	needRuntimes(t)
	t.Parallel()
	released := os.Getenv(releasedEnv)
	s := newSite(t)
	a, b := s.addBare("h1", containernet.Docker), s.addBare("h2", containernet.Podman)
	for _, h := range s.hosts {
		h.run("ln", "-sf", released, "/opt/bin/meshkv")
	}
	a.enroll("--init")
	b.enroll("--join=" + a.run("meshkv", "join-token", "-o", "raw"))
	a.useWireGuard()
	for _, h := range s.hosts {
		h.startEngine()
		h.startDaemon()
	}
	web, db := a.runContainer("web"), b.runContainer("db")
	web.awaitNames(db)
	client, server := connect(t, web.ns, db.ns, db.addr)
	go io.Copy(struct{ io.Writer }{server}, server) // the wrapper prevents splicing
	f := startFlow(web, db.addr)
	switchTo := func(h *host, binary string) {
		h.agent.stop(syscall.SIGTERM)
		h.daemon.stop(syscall.SIGTERM)
		h.run("ln", "-sf", binary, "/opt/bin/meshkv")
		h.startAgent()
		h.startDaemon()
		awaitHealthy(t, a, b)
		web.awaitNames(db)
		client.SetDeadline(time.Now().Add(awaitTimeout))
		_, err := client.Write([]byte("x"))
		must(t, err)
		_, err = client.Read(make([]byte, 1))
		must(t, err)
	}
	switchTo(a, os.Getenv(agents.BinaryEnv))
	a.awaitOutput("h2: not ready yet", "meshkv", "net", "create", "shop")
	awaitHealthy(t, a, b) // the older host still accepts the record
	switchTo(b, os.Getenv(agents.BinaryEnv))
	createNetwork("shop", a, b)
	a.run("meshkv", "net", "rm", "shop")
	await(t, func() error { return b.fails(3, "no network", "meshkv", "net", "ls", "shop") })
	switchTo(b, released)
	f.finish(t)
}

// BenchmarkNamedNetworks alternates between TCP over the only named network of two hosts, and over
// the last of 20 on two others. Run it with -benchtime 1x.
func BenchmarkNamedNetworks(b *testing.B) {
	need(b)
	var pairs [][2]*container
	for _, count := range []int{1, 20} {
		s := newSite(b)
		x, y := s.add("h1", containernet.CNI), s.add("h2", containernet.CNI)
		x.initNetwork() // VXLAN is the faster tunnel, so the rules weigh more
		x.startDaemon()
		y.startDaemon()
		awaitHealthy(b, x, y)
		var pair [2]*container
		for i := range count {
			name := fmt.Sprintf("net%02d", i)
			createNetwork(name, x, y)
			pair = [2]*container{x.endpointOn(name), y.endpointOn(name)}
		}
		pairs = append(pairs, pair)
	}
	cpuTime := func() time.Duration { // includes the kernel's work on this process's packets
		var usage unix.Rusage
		must(b, unix.Getrusage(unix.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	var speeds, perCPU [2][]float64
	for range 2*rounds - 1 {
		for i, p := range pairs {
			start, used := time.Now(), cpuTime()
			speed := gigabits(b, p[0].ns, p[1].ns, p[1].addr)
			speeds[i], perCPU[i] = append(speeds[i], speed), append(perCPU[i], speed*time.Since(start).Seconds()/(cpuTime()-used).Seconds())
		}
	}
	for i, name := range []string{"one", "twenty"} {
		b.Logf("%s: Gbit/s %.2f, per second of CPU time %.2f", name, speeds[i], perCPU[i])
		b.ReportMetric(median(speeds[i]), name+"-Gbit/s")
		b.ReportMetric(median(perCPU[i]), name+"-Gbit/CPU-s")
	}
	b.ReportMetric(0, "ns/op")
}

// dockerNFT imitates the nftables backend of Docker 29, for bridges in the mode nat-unprotected. It accepts all packets.
const dockerNFT = `table ip docker-bridges {
	chain filter-FORWARD { type filter hook forward priority filter; oifname "meshkv*" accept comment "UNPROTECTED"; iifname "meshkv*" accept comment "OUTGOING"; }
}`

// With its nftables backend, Docker has no DOCKER-USER, sets no policy of FORWARD, and does not enable forwarding.
func TestDockerWithoutIptables(t *testing.T) {
	needRuntimes(t)
	t.Parallel()
	s := newSite(t)
	h := s.add("h1", containernet.Docker)
	h.run("sh", "-ec", `mkdir /etc/docker; echo '{"iptables": false, "ip-forward": false}' >/etc/docker/daemon.json; nft "$0"`, dockerNFT)
	h.initNetwork()
	h.startEngine()
	h.startDaemon()
	awaitHealthy(t, h)
	var all []*container
	for i, network := range []string{"shop", "shop", "blog"} {
		createNetwork(network, h)
		id := fmt.Sprint("c", i)
		h.run("docker", "run", "-d", "--name", id, "--network", network, "--cgroup-parent", os.Getenv(cgroupEnv), "localhost/box", "/bin/sleep", "3600")
		all = append(all, h.adopt(id, network))
	}
	expectSource(t, all[0], s.outside, gateway, h.addr)
	router := &host{t: t, name: "router", ns: s.outside, init: h.init}
	router.run("ip", "route", "add", h.record().Block().String(), "via", h.addr.String())
	inbox := listenUDP(t, all[0].ns, ":80")
	defer inbox.Close()
	for _, from := range []netlab.Namespace{s.outside, all[2].ns, all[1].ns} {
		conn := listenUDP(t, from, ":0")
		defer conn.Close()
		_, err := conn.WriteTo([]byte("x"), net.UDPAddrFromAddrPort(netip.AddrPortFrom(all[0].addr, 80)))
		must(t, err)
	}
	inbox.SetDeadline(time.Now().Add(awaitTimeout))
	if _, from, err := inbox.ReadFrom(make([]byte, 1)); err != nil || !strings.HasPrefix(from.String(), all[1].addr.String()+":") {
		t.Errorf("the first datagram came from %v (%v), want %v", from, err, all[1].addr)
	}
	awaitHealthy(t, h)
}
