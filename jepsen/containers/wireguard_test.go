//go:build linux && integration

package containers

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// The nftables rules of a site's router.
const (
	homeRouter = `table ip nat {
	chain out { type nat hook postrouting priority 100; oifname "wan" masquerade; }
	chain local { type filter hook input priority 0; policy drop; }
	chain through { type filter hook forward priority 0; policy drop; ct state established,related accept; iifname "lan" accept; }
}
`
	// cloudRouter maps its public address to the site's first host. The others have no way in or out.
	cloudRouter = `table ip nat {
	chain in { type nat hook prerouting priority -100; ip daddr 198.51.100.110 dnat to 172.20.0.1; }
	chain out { type nat hook postrouting priority 100; oifname "wan" masquerade; iifname "lan" oifname "lan" masquerade; }
	chain through { type filter hook forward priority 0; policy drop; ip saddr 172.20.0.1 accept; ip daddr 172.20.0.1 accept; }
}
`
)

// newLAN returns a site behind a router on s's switch. Its outside is that router.
func (s *site) newLAN(public, private, rules string) *site {
	t := s.t
	lan := &site{t: t, sw: netlab.Switch{Namespace: newNamespace()}, outside: newNamespace(), router: netip.MustParseAddr(private)}
	must(t, lan.sw.Create())
	must(t, lan.outside.Create())
	must(t, s.sw.Plug(netlab.Port{Name: lan.outside.Name, Inside: lan.outside, Link: "wan", Addr: netip.MustParsePrefix(public + "/24"), Gateway: gateway}))
	must(t, lan.sw.Plug(netlab.Port{Name: "router", Inside: lan.outside, Link: "lan", Addr: netip.PrefixFrom(lan.router, 24)}))
	must(t, lan.outside.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) }))
	_, err := netlab.Switch{Namespace: lan.outside}.NFT(rules, "-f", "-")
	must(t, err)
	return lan
}

// enroll starts the agent with the given flags, and waits until it is ready.
func (h *host) enroll(flags ...string) *host {
	h.flags = append([]string{"--name", h.name}, flags...)
	h.startAgent()
	await(h.t, func() error { _, err := h.try("meshkv", "wait"); return err })
	return h
}

func (h *host) useWireGuard() {
	h.t.Helper()
	await(h.t, func() error { _, err := h.try("meshkv", "net", "init", testRange, "--tunnel", "wireguard"); return err })
}

// endpoint plugs in a stand-in for a container.
func (h *host) endpoint() *container {
	ns, addr := h.plugEndpoint(h.record().Gateway())
	return &container{host: h, name: h.name, ns: ns, addr: addr}
}

// awaitPath waits until "net status" on h shows a working path of that kind to the peer, and returns it.
func (h *host) awaitPath(peer *host, kind string) (path containernet.Path) {
	h.t.Helper()
	await(h.t, func() error {
		out, _ := h.try("meshkv", "net", "status", "-o", "json") // other hosts may have problems
		var r containernet.Report
		err := json.Unmarshal([]byte(out), &r)
		for _, s := range r.Hosts {
			if s.Name == peer.name && s.Probe == "ok" && s.Path != nil && s.Path.Kind == kind {
				path = *s.Path
				return nil
			}
		}
		return fmt.Errorf("%s has no working %s path to %s (%v): %s", h.name, kind, peer.name, err, out)
	})
	return path
}

// A public host, two hosts behind NAT, and three private hosts behind a gateway host with a
// mapped address all connect, and stay connected while the server is down and the others restart.
func TestThreeSites(t *testing.T) {
	t.Parallel()
	needRuntimes(t)
	internet := newSite(t)
	home, cloud := internet.newLAN("198.51.100.100", "192.168.1.254", homeRouter), internet.newLAN("198.51.100.110", "172.20.0.254", cloudRouter)
	gw, server := cloud.addBare("gw", containernet.CNI), cloud.addBare("n1", containernet.CNI).enroll("--init")
	inside := "--join=" + server.run("meshkv", "join-token", "-o", "raw")
	token, _, _ := strings.Cut(inside, "@")
	outside := token + "@198.51.100.110"
	gw.enroll(inside, "--advertise", "198.51.100.110:7950")
	n2, n3 := cloud.addBare("n2", containernet.CNI).enroll(inside), cloud.addBare("n3", containernet.CNI).enroll(inside)
	public := internet.addBare("public", containernet.Docker).enroll(outside)
	a1, a2 := home.addBare("a1", containernet.Podman).enroll(outside), home.addBare("a2", containernet.CNI).enroll(outside)

	public.useWireGuard()
	gw.startDaemon()
	hosts := []*host{public, a1, a2, server, n2, n3}
	var all []*container
	for _, h := range hosts {
		h.startEngine()
		h.startDaemon()
	}
	for _, h := range hosts {
		c := h.runContainer("on-" + h.name)
		c.awaitNames(all...)
		all = append(all, c)
	}
	awaitHealthy(t, append(hosts, gw)...)
	a1.awaitPath(a2, containernet.PathLAN)
	n2.awaitPath(n3, containernet.PathLAN)
	n2.awaitPath(gw, containernet.PathLAN)
	a1.awaitPath(public, containernet.PathPublic)
	public.awaitPath(gw, containernet.PathPublic)
	if relay := a1.awaitPath(n2, containernet.PathRelay).Relay; relay != gw.name {
		t.Errorf("the relay into the private site is %s", relay)
	}
	if status := a1.run("meshkv", "net", "status"); !strings.Contains(status, "meshkv-wg over eth0") {
		t.Errorf("the status does not show the tunnel's interface:\n%s", status)
	}
	var flows []*flow
	for i, c := range all {
		other := all[(i+1)%len(all)]
		expectSource(t, c, other.ns, other.addr, c.addr)
		flows = append(flows, startFlow(c, other.addr))
	}

	server.agent.stop(syscall.SIGKILL)
	end := time.Now().Add(outageLength())
	for i, h := range []*host{gw, public, a1, a2, n2, n3} {
		signal := []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM}[i%2]
		h.agent.stop(signal)
		h.daemon.stop(signal)
		h.startDaemon()
		h.startAgent()
	}
	time.Sleep(time.Until(end))
	public.runContainer("late").awaitNames(all[1], all[4])
	expectNoLoss(t, flows...)
}

// Two hosts behind different routers keep talking when an address changes and when their relay dies.
func TestRelays(t *testing.T) {
	t.Parallel()
	need(t)
	internet := newSite(t)
	server := internet.add("s1", containernet.CNI)
	relays := map[string]*host{"r1": internet.add("r1", containernet.CNI), "r2": internet.add("r2", containernet.CNI)}
	join := "--join=" + server.run("meshkv", "join-token", "-o", "raw")
	home := internet.newLAN("198.51.100.100", "192.168.1.254", homeRouter)
	a := home.addBare("a", containernet.CNI).enroll(join)
	b := internet.newLAN("198.51.100.101", "192.168.1.254", homeRouter).addBare("b", containernet.CNI).enroll(join)
	server.initNetwork()
	hosts := []*host{a, b, relays["r1"], relays["r2"]}
	for _, h := range hosts {
		h.startDaemon()
	}
	await(t, func() error { return relays["r1"].fails(1, "a is behind NAT", "meshkv", "net", "status") })
	server.useWireGuard()
	awaitHealthy(t, hosts...)
	from, to := a.endpoint(), b.endpoint()
	f := startFlow(from, to.addr)
	resumes := func(after string) {
		// Skip the replies that were in flight.
		const skip = 200 * time.Millisecond
		t.Logf("traffic resumed %v after %s", skip+f.firstReplyAfter(t, time.Now().Add(skip)), after)
	}

	// Deleting its address makes the router forget the connections that it masqueraded.
	router := &host{t: t, name: "router", ns: home.outside, init: server.init}
	router.run("sh", "-ec", "ip addr flush dev wan; ip addr add 198.51.100.120/24 dev wan")
	resumes("the router's address changed")
	a.run("sh", "-ec", "ip addr flush dev eth0; ip addr add 192.168.1.77/24 dev eth0; ip route add default via 192.168.1.254")
	resumes("the host's address changed")
	await(t, func() error {
		if r, err := a.state(); r.Underlay.String() != "192.168.1.77" {
			return fmt.Errorf("the host announces %v (%v)", r.Underlay, err)
		}
		return nil
	})

	awaitHealthy(t, hosts...)
	if seen := relays["r1"].awaitPath(a, containernet.PathPublic).Endpoint; seen.Addr().String() != "198.51.100.120" {
		t.Fatalf("the relay still sends to %v", seen)
	}
	first := a.awaitPath(b, containernet.PathRelay).Relay
	relays[first].powerOff()
	resumes("the relay died")
	second := relays[a.awaitPath(b, containernet.PathRelay).Relay]
	if second.name == first {
		t.Fatalf("the path still leads through %s", first)
	}

	flows := []*flow{startFlow(to, from.addr), startFlow(to, second.record().TunnelAddr())}
	for _, f := range flows {
		f.firstReplyAfter(t, time.Now())
	}
	server.run("meshkv", "revoke", b.name)
	revoked := time.Now()
	for _, f := range flows {
		t.Logf("%s: the last reply came %v after the revocation", f.name, f.awaitSilence(t).Sub(revoked))
	}
	server.powerOff()
	second.daemon.stop(syscall.SIGKILL)
	second.agent.stop(syscall.SIGKILL)
	restarted := time.Now()
	second.startDaemon()
	second.startAgent()
	a.awaitPath(second, containernet.PathPublic)
	if last := flows[1].awaitSilence(t); last.After(restarted) {
		t.Error("the revoked host got a reply after a restart")
	}
}

// awaitSilence waits until the flow's last 30 pings have no reply, and returns the time of the last reply.
func (f *flow) awaitSilence(t testing.TB) (last time.Time) {
	await(t, func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		for seq, at := range f.received {
			if seq > f.sent-30 {
				return fmt.Errorf("%s still gets replies", f.name)
			} else if at.After(last) {
				last = at
			}
		}
		return nil
	})
	return last
}

// capture counts the packets on the site's switch, and those among them that contain text.
func (s *site) capture(text string) (all, matching *atomic.Int64) {
	counts := s.captureEach("", text)
	return &counts[0], &counts[1]
}

// captureEach counts the packets that contain each text. One goroutine reads them in order, so a
// count that includes a packet shows that all earlier packets have been counted.
func (s *site) captureEach(texts ...string) []atomic.Int64 {
	const everyProtocol = unix.ETH_P_ALL << 8 // in network byte order
	var fd int
	must(s.t, s.sw.Do(func() (err error) {
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, everyProtocol)
		return err
	}))
	f, counts := os.NewFile(uintptr(fd), "capture"), make([]atomic.Int64, len(texts))
	s.t.Cleanup(func() { f.Close() })
	go func() {
		for buf := make([]byte, 1<<16); ; {
			n, err := f.Read(buf)
			if err != nil {
				return
			}
			for i, text := range texts {
				if bytes.Contains(buf[:n], []byte(text)) {
					counts[i].Add(1)
				}
			}
		}
	}()
	return counts
}

// A connection between two engines' containers survives a switch to WireGuard, and back.
// Neither tunnel lets a machine in that is not a host.
func TestSwitchTunnel(t *testing.T) {
	t.Parallel()
	needRuntimes(t)
	s := newSite(t)
	a, b, outsider := s.add("h1", containernet.Docker), s.add("h2", containernet.Podman), s.addBare("x", "")
	a.initNetwork()
	for _, h := range []*host{a, b} {
		h.startEngine()
		h.startDaemon()
	}
	web, db := a.runContainer("web"), b.runContainer("db")
	web.awaitNames(db)

	outsider.run("sh", "-ec", fmt.Sprintf("ip link add vx up type vxlan id 42 dstport 4789 remote %v; ip addr add 10.42.200.5/32 dev vx; "+
		"ip route add %v dev vx; ip neigh add %[2]v lladdr %v dev vx", a.addr, web.addr, a.record().MAC()))
	var udp net.PacketConn
	must(t, web.ns.Do(func() (err error) { udp, err = net.ListenPacket("udp4", ":80"); return err }))
	defer udp.Close()
	expectOnlyHosts := func() {
		t.Helper()
		for _, from := range []netlab.Namespace{outsider.ns, db.ns} {
			conn, err := from.DialContext(t.Context(), "udp4", web.addr.String()+":80")
			must(t, err)
			defer conn.Close()
			_, err = conn.Write([]byte("x"))
			must(t, err)
		}
		udp.SetDeadline(time.Now().Add(awaitTimeout))
		if _, from, err := udp.ReadFrom(make([]byte, 1)); err != nil || !strings.HasPrefix(from.String(), db.addr.String()+":") {
			t.Errorf("the first datagram came from %v (%v), want %v", from, err, db.addr)
		}
	}
	expectOnlyHosts()

	const secret = "payload that must be encrypted"
	client, server := connect(t, web.ns, db.ns, db.addr)
	go io.Copy(struct{ io.Writer }{server}, server) // the wrapper prevents splicing
	exchangeUntil := func(done func() bool) (longest time.Duration) {
		t.Helper()
		client.SetDeadline(time.Now().Add(awaitTimeout))
		for message := bytes.Repeat([]byte(secret), 200); !done(); time.Sleep(20 * time.Millisecond) {
			start := time.Now()
			_, err := client.Write(message)
			must(t, err)
			_, err = io.ReadFull(client, message)
			must(t, err)
			longest = max(longest, time.Since(start))
		}
		return longest
	}
	switchTo := func(tunnel, oldDevice string) {
		a.start("init", "meshkv", "net", "init", testRange, "--tunnel", tunnel)
		t.Logf("the longest pause during the switch to %s was %v", tunnel, exchangeUntil(func() bool {
			_, errA := os.Stat(a.path("/sys/class/net/" + oldDevice))
			_, errB := os.Stat(b.path("/sys/class/net/" + oldDevice))
			return errA != nil && errB != nil
		}))
		awaitHealthy(t, a, b)
		expectOnlyHosts()
	}
	_, readable := s.capture(secret)
	exchangeUntil(func() bool { return readable.Load() > 0 }) // the capture works
	switchTo("wireguard", containernet.TunnelName)
	all, readable := s.capture(secret)
	if exchangeUntil(func() bool { return all.Load() > 1000 }); readable.Load() > 0 {
		t.Errorf("%d packets on the switch contain the payload", readable.Load())
	}

	b.run("ip", "link", "del", containernet.WireGuardName) // is repaired
	web.awaitNames(db)
	switchTo("vxlan", containernet.WireGuardName)
}
