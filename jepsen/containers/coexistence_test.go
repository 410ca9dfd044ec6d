//go:build linux && integration

package containers

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// newPair returns two hosts with WireGuard. Those with CNI run no engine.
func newPair(t *testing.T, first, second string) (a, b *host) {
	needRuntimes(t)
	t.Parallel()
	s := newSite(t)
	a, b = s.add("h1", first), s.add("h2", second)
	a.useWireGuard()
	for _, h := range s.hosts {
		if h.runtime != containernet.CNI {
			h.startEngine()
		}
		h.startDaemon()
		h.record()
	}
	awaitHealthy(t, a, b)
	return a, b
}

// in returns a host that runs its commands in another network namespace.
func (h *host) in(ns netlab.Namespace) *host {
	return &host{t: h.t, name: ns.Name, ns: ns, init: h.init}
}

// addOutside puts a machine with that address behind the hosts' default gateway.
func (s *site) addOutside(addr string) netip.Addr {
	s.hosts[0].in(s.outside).run("ip", "addr", "add", addr+"/32", "dev", "lo")
	return netip.MustParseAddr(addr)
}

// keepOpen opens a connection, and returns a function that checks it in both directions.
func keepOpen(t *testing.T, from, to netlab.Namespace, addr netip.Addr) func() {
	near, far := connect(t, from, to, addr)
	return func() {
		t.Helper()
		for _, ends := range [][2]net.Conn{{near, far}, {far, near}} {
			_, err := ends[0].Write([]byte("x"))
			must(t, errors.Join(err, ends[1].SetDeadline(time.Now().Add(awaitTimeout))))
			_, err = ends[1].Read(make([]byte, 1))
			must(t, err)
		}
	}
}

// dialFrom connects from an outside address to a port of the host.
func (h *host) dialFrom(source netip.Addr, port uint16) (conn net.Conn) {
	h.t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: source.AsSlice()}, Timeout: 2 * time.Second}
	await(h.t, func() error {
		return h.site.outside.Do(func() (err error) {
			conn, err = dialer.Dial("tcp4", netip.AddrPortFrom(h.addr, port).String())
			return err
		})
	})
	h.t.Cleanup(func() { conn.Close() })
	return conn
}

// publish lets a stand-in listen, and publishes that port as the plugin portmap does.
func (c *container) publish(port string) (l net.Listener) {
	must(c.host.t, c.ns.Do(func() (err error) { l, err = net.Listen("tcp4", ":"+port); return err }))
	c.host.t.Cleanup(func() { l.Close() })
	c.host.run("iptables", "-t", "nat", "-A", "PREROUTING", "-d", c.host.addr.String(), "-p", "tcp", "--dport", port, "-j", "DNAT", "--to", c.addr.String()+":"+port)
	return l
}

// runScript starts a container that runs a script, with meshkv's name server.
func (h *host) runScript(name, script string, flags ...string) {
	h.t.Helper()
	args := []string{h.runtime, "run", "-d", "--name", name, "--dns", containernet.DNSAddr.String(), "--cap-add", "NET_RAW", "--stop-signal", "KILL", "--cgroup-parent", os.Getenv(cgroupEnv)}
	h.run(slices.Concat(args, flags, []string{"localhost/box", "/bin/sh", "-c", script})...)
}

const idle = "exec sleep 3600"

// awaitSwarm waits until the host can attach containers to Swarm's networks. "docker swarm join" returns
// before the node is ready, and while the engine is still setting up the ingress network.
func (h *host) awaitSwarm(manager *host) {
	h.t.Helper()
	manager.awaitOutput("ready", "docker", "node", "inspect", "-f", "{{.Status.State}}", h.run("docker", "info", "-f", "{{.Swarm.NodeID}}"))
	h.awaitOutput("gateway_ingress-sbox", "docker", "network", "inspect", "docker_gwbridge")
}

// Each of the first ranges has another kind of user, on the host that does not run the command.
func TestCreateBesideVPNSwarmAndClients(t *testing.T) {
	manager, worker := newPair(t, containernet.Docker, containernet.Docker)
	s := manager.site
	manager.run("sh", "-ec", "docker swarm init --advertise-addr $0; docker network create -d overlay --attachable --subnet 10.176.0.0/24 shop", manager.addr.String())
	worker.run("docker", "swarm", "join", "--token", manager.run("docker", "swarm", "join-token", "-q", "worker"), manager.addr.String()+":2377")
	must(t, worker.fails(4, "h1: the name belongs to a network of Docker Swarm", "meshkv", "net", "create", "shop"))
	for h, name := range map[*host]string{manager: "db", worker: "web"} {
		h.run("docker", "create", "--name", name, "--network", "shop", "--stop-signal", "KILL", "localhost/box", "/bin/sleep", "3600")
		h.awaitSwarm(manager)
		h.run("docker", "start", name)
	}
	worker.awaitPing("web", "db", pingReplied)
	web, db := worker.adopt("web", "shop"), manager.adopt("db", "shop")
	checks := []func(){keepOpen(t, web.ns, db.ns, db.addr), keepOpen(t, worker.ns, s.outside, s.addOutside("10.48.0.7"))}

	worker.run("sh", "-ec", "ip route add 10.64.0.0/16 via $0 table 52; ip rule add pref 5270 lookup 52; echo nameserver 10.56.0.53 >>/etc/resolv.conf", gateway.String())
	worker.runScript("echo", "nc -ll -p 80 -e cat", "-p", "80:80")
	customer := worker.dialFrom(s.addOutside("10.72.0.7"), 80)
	checks = append(checks, keepOpen(t, worker.adopt("echo", "bridge").ns, s.outside, s.addOutside("10.112.0.7")))

	must(t, manager.fails(4, "a connection with 10.48.0.7 of the host h2", "meshkv", "net", "create", "blog", "--range", "10.48.0.0/13"))
	must(t, manager.fails(4, "Docker Swarm", "meshkv", "net", "create", "shop"))
	if got := manager.run("meshkv", "net", "ls", "-o", "raw"); got != containernet.NetworkName {
		t.Errorf("the refusals have left the networks %q", got)
	}
	createNetwork("blog", manager, worker)
	if got := worker.record().Named.Range.String(); got != "10.208.0.0/13" {
		t.Errorf("got the range %s, want the first that is free", got)
	}
	for _, check := range append(checks, keepOpen(t, worker.ns, s.outside, s.addOutside("10.64.0.7"))) {
		check()
	}
	customer.SetDeadline(time.Now().Add(awaitTimeout))
	fmt.Fprint(customer, "x")
	_, err := customer.Read(make([]byte, 1))
	must(t, err)

	// Without its manager's daemon, the worker knows the name only from a stopped container.
	manager.daemon.stop(syscall.SIGTERM)
	worker.run("docker", "stop", "web")
	await(t, func() error { return worker.fails(1, "shop", "docker", "network", "inspect", "shop") })
	must(t, worker.fails(4, "the stopped container web", "meshkv", "net", "create", "shop"))
	worker.run("docker", "start", "web")
	worker.awaitPing("web", "db", pingReplied)
}

// Version 0.5 took the whole second range. An upgrade gives all but the blocks back to the host, and not to its containers.
func TestOnlyAllocatedBlocksAreTaken(t *testing.T) {
	for _, tunnel := range []string{containernet.VXLAN, containernet.WireGuard} {
		t.Run(tunnel, func(t *testing.T) {
			t.Parallel()
			need(t)
			s := newSite(t)
			a, b := s.add("h1", containernet.CNI), s.add("h2", containernet.CNI)
			await(t, func() error { _, err := a.try("meshkv", "net", "init", testRange, "--tunnel", tunnel); return err })
			startOld := func(h *host) { h.daemon = h.start("net", os.Getenv(namedReleaseEnv), "net", "run", "--runtime", "cni") }
			startOld(a)
			startOld(b)
			awaitHealthy(t, a, b)
			createNetwork("shop", a, b)
			all := []*container{a.endpointOn("shop"), a.endpointOn(containernet.NetworkName), b.endpointOn("shop"), b.endpointOn(containernet.NetworkName)}
			check, admin := keepOpen(t, all[0].ns, all[2].ns, all[2].addr), s.addOutside("10.50.3.7")
			if arrives(t, a.ns, s.outside, admin) {
				t.Fatal("version 0.5 has not taken the range")
			}
			a.daemon.stop(syscall.SIGTERM)
			a.startDaemon()
			a.awaitOutput("via "+gateway.String(), "ip", "route", "get", admin.String())
			keepOpen(t, a.ns, s.outside, admin)()
			await(t, func() error { // until h1 has announced its upgrade, the message names h1
				return a.fails(4, "h2 cannot have an internal network", "meshkv", "net", "create", "back", "--internal")
			})
			createNetwork("blog", a, b)
			expectIsolation(t, "beside version 0.5", append(all, a.endpointOn("blog"), b.endpointOn("blog"))...)
			b.daemon.stop(syscall.SIGTERM)
			b.startDaemon()
			a.awaitOutput("ready on 2 of 2", "meshkv", "net", "create", "back", "--internal")
			internal := a.endpointOn("back")
			check()
			testFailsClosed(t, admin, all[0], all[1], internal)

			a.startDaemon()
			a.run("meshkv", "net", "rm", "back")
			await(t, func() error { return a.fails(3, "no network", "meshkv", "net", "ls", "back") })
			a.daemon.stop(syscall.SIGTERM)
			startOld(a)
			a.awaitOutput("unreachable 10.48.0.0/13", "ip", "route")
			expectIsolation(t, "after a downgrade", all...)
			expectFewRepairs(t, a)
		})
	}
}

// testFailsClosed takes a machine in an unallocated block, which reaches published ports, but which no
// container reaches. It leaves the daemon stopped.
func testFailsClosed(t *testing.T, machine netip.Addr, named, shared, internal *container) {
	h, containers := named.host, []*container{named, shared, internal}
	expectClosed := func(when string) {
		for _, c := range containers {
			if arrives(t, c.ns, h.site.outside, machine) || c == internal && arrives(t, c.ns, h.site.outside, gateway) {
				t.Errorf("%s, a packet from the network %s has left the host", when, c.name)
			}
		}
	}
	for i, c := range containers {
		c.publish(fmt.Sprint(80 + i))
	}
	for _, filter := range []string{"0", "2", "1"} {
		h.run("sh", "-c", "echo $0 >/proc/sys/net/ipv4/conf/eth0/rp_filter", filter)
		for i := range containers {
			h.dialFrom(gateway, uint16(80+i))
			if filter != "1" {
				h.dialFrom(machine, uint16(80+i))
			}
		}
		expectClosed("with rp_filter " + filter)
	}
	expectFewRepairs(t, h)
	h.daemon.stop(syscall.SIGTERM)
	h.run("nft", "flush ruleset")
	expectClosed("without a firewall")
}

func TestAllowedRoutes(t *testing.T) {
	h, other := newPair(t, containernet.CNI, containernet.CNI)
	createNetwork("shop", h, other)
	s, shared, named := h.site, h.endpoint(), h.endpointOn("shop")
	pod, office := s.addOutside("10.42.200.1"), s.addOutside("10.50.3.7")
	h.run("sh", "-ec", "ip route add 10.42.200.0/24 via $0; ip route add 10.50.0.0/16 via $0", gateway.String())
	h.awaitOnlyProblem("net-route", "the route to 10.42.200.0/24 on eth0")
	h.awaitOutput("--allow-route 10.50.0.0/16", "meshkv", "net", "status")
	h.daemon.stop(syscall.SIGTERM)
	h.start("net", "meshkv", "net", "run", "--allow-route", "10.42.0.0/16,10.50.0.0/16")
	awaitHealthy(t, h, other)
	h.in(s.outside).run("ip", "route", "add", h.record().Subnet.String(), "via", h.addr.String())
	expectSource(t, shared, s.outside, pod, shared.addr)
	expectSource(t, named, s.outside, office, h.addr)
	h.run("sh", "-ec", vpnScript, "50")
	if arrives(t, shared.ns, s.outside, s.addOutside(other.record().Gateway().Next().String())) {
		t.Error("a packet for another host's subnet has left in clear text")
	}
	expectFewRepairs(t, h)
}

// An idle daemon runs no iptables, and still repairs a flush.
func TestRepairWithoutPolling(t *testing.T) {
	for variant, flush := range map[string]string{"nft": "nft flush ruleset", "legacy": "iptables -w -t mangle -F"} {
		t.Run(variant, func(t *testing.T) {
			need(t)
			probe(t, "run iptables-"+variant, "iptables-"+variant+" -t mangle -S")
			t.Parallel()
			h := newSite(t).add("h1", containernet.CNI)
			h.run("sh", "-ec", `for suffix in "" -restore; do
printf '#!/bin/sh\necho x >>/run/calls; exec %s "$@"\n' iptables-$0$suffix >/run/wrapper; install /run/wrapper /opt/bin/iptables$suffix; done`, variant)
			h.useWireGuard()
			h.startDaemon()
			awaitHealthy(t, h)
			createNetwork("shop", h)
			await(t, func() error { // the packets change the counters of the rules
				_, err := h.try("sh", "-ec", "rm -f /run/calls; busybox ping -c 6 127.0.0.1; test ! -e /run/calls")
				return err
			})
			// The periodic audit alone would need five minutes for this.
			h.run("timeout", "120", "sh", "-ec", "for i in 1 2 3 4 5; do $0; until iptables -w -t mangle -S | grep -q DROP; do sleep 0.1; done; done", flush)
		})
	}
}
