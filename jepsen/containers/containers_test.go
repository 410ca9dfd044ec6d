//go:build linux && integration

package containers

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A fleet has a server, and one host with one container for each runtime.
type fleet struct {
	*site
	server, docker, podman, cni *host
	web, db, job                *container
}

func newFleet(t testing.TB) *fleet {
	needRuntimes(t)
	f := &fleet{site: newSite(t)}
	f.server, f.docker, f.podman, f.cni = f.add("s1", containernet.CNI), f.add("h1", containernet.Docker), f.add("h2", containernet.Podman), f.add("h3", containernet.CNI)
	f.docker.initNetwork()
	f.server.startDaemon()
	for _, h := range f.hosts[1:] {
		h.startEngine()
		h.startDaemon()
	}
	f.web, f.db, f.job = f.docker.runContainer("web"), f.podman.runContainer("db"), f.cni.runContainer("job")
	f.web.awaitNames(f.db, f.job)
	f.db.awaitNames(f.job)
	return f
}

func outageLength() time.Duration { return tier.Size(30*time.Second, 10*time.Minute) }

// Containers keep their connections and names while no server is alive, and a host can
// reboot meanwhile.
func TestServerOutage(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	for _, c := range []*container{f.web, f.db, f.job} {
		for _, other := range []*container{f.web, f.db, f.job} {
			expectSource(t, c, other.ns, other.addr, c.addr)
		}
		expectSource(t, c, f.outside, gateway, c.host.addr)
		await(t, func() error { return c.ping("outside.test") })
	}
	await(t, func() error { return f.web.ping("db.service.consul") })

	flows := []*flow{startFlow(f.web, f.db.addr), startFlow(f.db, f.job.addr), startFlow(f.job, f.web.addr)}
	f.server.powerOff()
	end := time.Now().Add(outageLength())
	for i, h := range f.hosts[1:] {
		signal := []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM}[i%2]
		h.agent.stop(signal)
		h.daemon.stop(signal)
		h.startDaemon()
		h.startAgent()
	}
	await(t, func() error { _, err := f.docker.try("meshkv", "members"); return err })
	if _, err := f.docker.try("meshkv", "get", "overlay-subnets/network", "--timeout", "3s"); err == nil {
		t.Fatal("a strong read succeeded, so a server is still alive")
	}
	time.Sleep(time.Until(end) / 2)
	f.docker.runContainer("web2").awaitNames(f.db, f.job)
	f.podman.runContainer("db2").awaitNames(f.web)
	time.Sleep(time.Until(end))
	f.cni.runContainer("job2").awaitNames(f.web)
	expectNoLoss(t, flows...)

	before := f.docker.record().Subnet
	f.docker.powerOff()
	f.docker.boot()
	f.docker.startDaemon() // before the agent and the engine, as may happen at boot
	f.docker.startAgent()
	f.docker.startEngine()
	after := f.docker.runContainer("web3")
	if !before.Contains(after.addr) {
		t.Errorf("after the reboot, a container got %v, which is not in %v", after.addr, before)
	}
	after.awaitNames(f.db, f.job)
}

func TestPartition(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	within := []*flow{startFlow(f.db, f.job.addr), startFlow(f.web, f.server.record().TunnelAddr())}
	across := startFlow(f.web, f.db.addr)
	must(t, f.sw.Partition([]string{"s1", "h1"}, []string{"h2", "h3"}))
	time.Sleep(outageLength())
	f.podman.runContainer("db2").awaitNames(f.job)
	await(t, func() error { return f.podman.fails(1, "h1 holds the subnet", "meshkv", "net", "status") })
	must(t, f.sw.Heal())
	t.Logf("traffic across the partition resumed %v after the heal", across.firstReplyAfter(t, time.Now()))
	expectNoLoss(t, within...)
	if across.finish(t) == 0 {
		t.Error("the partition dropped no ping")
	}
	await(t, func() error { return f.web.ping("db2") })
	awaitHealthy(t, f.hosts...)

	// These share the fleet, which takes long to start.
	testDiagnosis(t, f)
	testRepair(t, f)
	testLeave(t, f)
}

// testDiagnosis checks that "net status" and "doctor" name each cause.
func testDiagnosis(t *testing.T, f *fleet) {
	expect := func(h *host, text string) {
		t.Helper()
		await(t, func() error { return h.fails(1, text, "meshkv", "net", "status") })
		await(t, func() error { return h.fails(1, text, "meshkv", "doctor") })
	}
	filter := func(match string) {
		_, err := f.sw.NFT("flush ruleset\ntable bridge fault {\nchain forward {\ntype filter hook forward priority 0\n"+match+"\n}\n}\n", "-f", "-")
		must(t, err)
	}
	filter("oifname h2 udp dport 4789 drop")
	expect(f.docker, "h2 is up, but does not answer through the tunnel: the VXLAN port (UDP 4789)")
	filter("oifname h2 udp dport 4789 ip length > 1400 drop")
	expect(f.docker, "wrong MTU: packets of 134")
	filter("")

	f.cni.run("nft", "add table inet firewall; add chain inet firewall forward { type filter hook forward priority 0; policy drop; }")
	expect(f.docker, "a FORWARD policy or rule on h3")
	expect(f.cni, "'inet firewall forward' has the FORWARD policy drop")
	out, _ := f.cni.try("meshkv", "net", "status")
	_, fix, _ := strings.Cut(out, "configuration: ")
	fix, _, _ = strings.Cut(fix, "\n") // other problems may follow
	f.cni.run("sh", "-c", fix)
	f.web.awaitNames(f.job)

	f.docker.daemon.stop(syscall.SIGTERM)
	f.docker.run("sh", "-c", "iptables -P FORWARD DROP; iptables -F MESHKV-FORWARD")
	expect(f.docker, "the policy of the FORWARD chain is DROP")
	f.docker.startDaemon()
	awaitHealthy(t, f.hosts...)
}

func testRepair(t *testing.T, f *fleet) {
	const snapshot = "iptables -S | grep MESHKV; iptables -t nat -S | grep MESHKV; ip route; ip neigh show nud permanent | sort; " +
		"bridge fdb show dev meshkv-vx | sort; cat /sys/class/net/meshkv-vx/mtu /proc/sys/net/ipv4/ip_forward"
	h, peer := f.docker, f.podman.record()
	want := h.run("sh", "-c", snapshot)
	for _, damage := range []string{
		"ip link del meshkv-vx; iptables -t nat -F MESHKV-POSTROUTING; iptables -D FORWARD -j MESHKV-FORWARD; echo 0 >/proc/sys/net/ipv4/ip_forward",
		fmt.Sprintf("ip route del %v; ip neigh del %v dev meshkv-vx; bridge fdb replace %v dev meshkv-vx dst %v; ip link set meshkv-vx mtu 1300; "+
			"ip route add 10.42.99.0/24 via 10.42.99.0 dev meshkv-vx onlink", peer.Subnet, peer.TunnelAddr(), peer.MAC(), gateway),
	} {
		h.run("sh", "-ec", damage)
		await(t, func() error {
			if got, _ := h.try("sh", "-c", snapshot); got != want {
				return fmt.Errorf("after %q the kernel has\n%s\nwant\n%s", damage, got, want)
			}
			return nil
		})
	}
	f.web.awaitNames(f.db)
}

// hostState prints everything that "net run" may change, except for IP forwarding.
const hostState = "iptables -S; iptables -t nat -S; ip route; ip -brief link; ls /var/lib/meshkv-net /etc/cni/net.d 2>/dev/null | grep -v : | grep .; true"

func testLeave(t *testing.T, f *fleet) {
	must(t, f.docker.fails(4, "in use by container web", "meshkv", "net", "leave"))
	f.web.remove()
	await(t, func() error {
		return f.podman.fails(1, "bad address", "podman", "exec", "db", "/bin/ping", "-c1", "-W1", "web")
	})
	f.db.remove()
	f.podman.run("podman", "network", "rm", "-f", "meshkv")
	again := f.podman.runContainer("db") // in the network that the daemon creates again
	again.awaitNames(f.job)
	again.remove()

	for _, h := range []*host{f.docker, f.podman, f.server} {
		h.run("meshkv", "net", "leave")
		if <-h.daemon.done; !h.daemon.cmd.ProcessState.Success() {
			t.Errorf("the daemon of %s ended with %v", h.name, h.daemon.cmd.ProcessState)
		}
		left := h.run("sh", "-c", hostState)
		if h.runtime != containernet.CNI {
			left += h.run(h.runtime, "network", "ls")
		}
		if strings.Contains(strings.ToLower(left), "meshkv") || strings.Contains(left, "10.42.") || strings.Contains(left, "state.json") {
			t.Errorf("%s has left, but still has:\n%s", h.name, left)
		}
	}
	awaitHealthy(t, f.cni)
}

// A machine that uses a host as its router reaches a published port, but no container
// directly, not even if the host masquerades it like the containers of another network.
func TestIsolation(t *testing.T) {
	t.Parallel()
	need(t)
	s := newSite(t)
	a, b := s.add("h1", containernet.CNI), s.add("h2", containernet.CNI)
	a.initNetwork()
	a.startDaemon()
	b.startDaemon()
	awaitHealthy(t, a, b)
	near, nearAddr := a.plugEndpoint(a.record().Gateway())
	far, farAddr := b.plugEndpoint(b.record().Gateway())
	connect(t, near, far, farAddr)

	nl, err := s.outside.Handle()
	must(t, err)
	defer nl.Close()
	must(t, nl.RouteAdd(&netlink.Route{Dst: vxlan.IPNet(netip.MustParsePrefix(testRange)), Gw: a.addr.AsSlice()}))
	a.run("iptables", "-t", "nat", "-A", "POSTROUTING", "-s", gateway.String(), "-o", containernet.TunnelName, "-j", "MASQUERADE")
	a.run("iptables", "-t", "nat", "-A", "PREROUTING", "-d", a.addr.String(), "-p", "udp", "--dport", "80", "-j", "DNAT", "--to", nearAddr.String())

	// Datagrams reveal a leak even if the replies are dropped.
	send := func(from netlab.Namespace, to netip.Addr, text string) {
		conn, err := from.DialContext(t.Context(), "udp4", to.String()+":80")
		must(t, err)
		defer conn.Close()
		_, err = conn.Write([]byte(text))
		must(t, err)
	}
	for _, path := range []struct {
		ns, allowedFrom netlab.Namespace
		addr, allowedTo netip.Addr
	}{{near, s.outside, nearAddr, a.addr}, {far, near, farAddr, farAddr}} {
		var conn net.PacketConn
		must(t, path.ns.Do(func() (err error) { conn, err = net.ListenPacket("udp4", ":80"); return err }))
		defer conn.Close()
		send(s.outside, path.addr, "forbidden")
		send(path.allowedFrom, path.allowedTo, "allowed")
		buf := make([]byte, 16)
		conn.SetDeadline(time.Now().Add(awaitTimeout))
		if n, _, err := conn.ReadFrom(buf); string(buf[:n]) != "allowed" {
			t.Errorf("the container at %v first received %q (%v), want the allowed datagram", path.addr, buf[:n], err)
		}
	}
}

// A host refuses to join with settings that cannot work, and changes nothing. After
// force-leave has given its subnet away, it stops.
func TestRefusals(t *testing.T) {
	t.Parallel()
	need(t)
	s := newSite(t)
	server, h := s.add("s1", containernet.CNI), s.add("h1", containernet.CNI)
	must(t, server.fails(4, "overlaps this host's route to 198.51.100.0/24 on eth0", "meshkv", "net", "init", "198.51.0.0/16"))
	must(t, server.fails(2, "IPv6", "meshkv", "net", "init", "fd00::/48"))
	must(t, server.fails(3, "meshkv net init", "meshkv", "net", "status"))
	server.initNetwork()

	h.run("sh", "-ec", "iptables -A FORWARD -s 192.0.2.1 -j DROP; iptables -t nat -A POSTROUTING -s 192.0.2.1 -j MASQUERADE")
	before := h.run("sh", "-c", hostState)
	h.run("ip", "route", "add", "10.42.7.0/24", "via", gateway.String())
	must(t, h.fails(4, "overlaps", "meshkv", "net", "run", "--runtime", "cni"))
	h.run("ip", "route", "del", "10.42.7.0/24")
	must(t, h.fails(2, "between 576 and 1450", "meshkv", "net", "run", "--runtime", "cni", "--mtu", "1500"))
	must(t, h.fails(2, "--underlay", "meshkv", "net", "run", "--runtime", "cni", "--underlay", "wg0"))
	must(t, h.fails(2, "--runtime cni", "meshkv", "net", "run"))
	must(t, h.fails(1, "systemctl start docker", "meshkv", "net", "run", "--runtime", "docker"))

	h.startDaemon()
	awaitHealthy(t, h)
	must(t, h.fails(1, "already running", "meshkv", "net", "run"))
	subnet := h.record().Subnet
	if subnet != netip.MustParsePrefix("10.42.0.0/24") {
		t.Errorf("the first host got %v, so a refused start has allocated a subnet", subnet)
	}
	h.agent.stop(syscall.SIGKILL)
	await(t, func() error { _, err := server.try("meshkv", "force-leave", "h1"); return err })
	server.startDaemon()
	if got := server.record().Subnet; got != subnet {
		t.Fatalf("the next host got %v, want the freed %v", got, subnet)
	}
	h.startAgent()
	<-h.daemon.done
	must(t, h.fails(4, "now belongs to s1", "meshkv", "net", "run"))
	h.run("meshkv", "net", "leave")
	if after := h.run("sh", "-c", hostState); after != before {
		t.Errorf("after leaving, the host has\n%s\nbefore joining, it had\n%s", after, before)
	}
	h.startDaemon()
	awaitHealthy(t, server, h)
}
