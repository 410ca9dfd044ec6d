//go:build linux && integration

package containers

import (
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// newTwoLegged returns a stand-in on the networks back and front. Its default route leads into back, and the daemon is stopped.
func newTwoLegged(t *testing.T, flagsOfBack ...string) (h *host, back, front *container) {
	need(t)
	t.Parallel()
	h = newSite(t).add("h1", containernet.CNI)
	h.initNetwork()
	h.startDaemon()
	awaitHealthy(t, h)
	h.awaitOutput("ready on 1 of 1", append([]string{"meshkv", "net", "create", "back"}, flagsOfBack...)...)
	createNetwork("front", h)
	h.daemon.stop(syscall.SIGTERM)
	back = h.endpointOn("back")
	front = &container{host: h, ns: back.ns, addr: h.endpointOn("front").addr.Next()}
	s := h.segment("front")
	must(t, netlab.Plug(h.ns, s.Bridge, netlab.Port{Name: "second", Inside: back.ns, Link: "eth1", Addr: netip.PrefixFrom(front.addr, s.Subnet.Bits())}))
	h.in(back.ns).run("sh", "-c", "sleep 3600 >/dev/null 2>&1 &") // the daemon finds a namespace by its processes
	return h, back, front
}

// A container replaces its default route, as for a VPN, and the daemon has not noticed yet.
func TestOnlyRepliesAvoidTheDefaultRoute(t *testing.T) {
	h, back, front := newTwoLegged(t)
	front.publish("80")
	h.startDaemon()
	h.dialFrom(gateway, 80)
	h.daemon.stop(syscall.SIGTERM)
	inside, vpn := h.in(back.ns), back.addr.Next().String()
	inside.run("ip", "route", "replace", "default", "via", vpn)
	for _, source := range []string{front.addr.String() + " ipproto tcp sport 81", front.addr.String() + " ipproto udp sport 80", back.addr.String() + " ipproto tcp sport 80"} {
		if route := inside.run("sh", "-c", "ip route get $0 from $1", gateway.String(), source); !strings.Contains(route, "via "+vpn) {
			t.Errorf("a packet from %s bypasses the VPN: %s", source, route)
		}
	}
	h.startDaemon()
	await(t, func() error { return inside.fails(1, "", "sh", "-c", "ip rule | grep '^3276[345]'") })
}

// podman adds a default route for each network. Linux chooses among equal ones by the state of their gateways' ARP entries.
func TestEqualDefaultRoutes(t *testing.T) {
	h, back, front := newTwoLegged(t)
	inside := h.in(back.ns)
	first, second := h.segment("back").Gateway().String(), h.segment("front").Gateway().String()
	inside.run("sh", "-ec", "ip route del default; for via in $0 $1; do ip route append default via $via metric 100; done", first, second)
	front.publish("80")
	back.publish("81")
	h.startDaemon()
	inside.awaitOutput("32765", "ip", "rule")
	route := func(firstState, secondState string) string {
		const script = "ip neigh replace $0 dev eth0 lladdr 2:0:0:0:0:1 nud $1; ip neigh replace $2 dev eth1 lladdr 2:0:0:0:0:2 nud $3; ip route get $4"
		return inside.run("sh", "-ec", script, first, firstState, second, secondState, gateway.String())
	}
	if a, b := route("reachable", "stale"), route("stale", "reachable"); a != b {
		t.Errorf("the route has changed from %q to %q", a, b)
	}
	for source, via := range map[netip.Addr]string{back.addr: first, front.addr: second} {
		if route := inside.run("ip", "route", "get", containernet.DNSAddr.String(), "from", source.String()); !strings.Contains(route, "via "+via+" ") {
			t.Errorf("a DNS query leaves through another network than that of its source: %s", route)
		}
	}
}

// serveOutside answers each request to port 80 of the gateway with the status 404.
func (s *site) serveOutside() {
	var l net.Listener
	must(s.t, s.outside.Do(func() (err error) { l, err = net.Listen("tcp4", gateway.String()+":80"); return err }))
	s.t.Cleanup(func() { l.Close() })
	go http.Serve(l, http.NotFoundHandler())
}

func TestConnectionBeforeDefaultRouteMoves(t *testing.T) {
	h, back, _ := newTwoLegged(t, "--internal")
	h.site.serveOutside()
	inside, result := h.in(back.ns), make(chan error, 1)
	go func() { result <- inside.fails(1, "404", "timeout", "60", "busybox", "wget", "-O-", gateway.String()) }()
	inside.awaitOutput("SYN_SENT", "busybox", "netstat", "-tn")
	h.startDaemon()
	must(t, <-result)
}

// The kill switch of a VPN deletes the default route.
func TestDeletedDefaultRouteStaysDeleted(t *testing.T) {
	h, back, _ := newTwoLegged(t, "--internal")
	inside := h.in(back.ns)
	back.publish("80")
	h.startDaemon()
	inside.awaitOutput("32765", "ip", "rule")
	h.daemon.stop(syscall.SIGTERM)
	inside.run("ip", "route", "del", "default")
	must(t, inside.fails(2, "unreachable", "ip", "route", "get", gateway.String()))
	h.startDaemon()
	await(t, func() error { return inside.fails(1, "", "sh", "-c", "ip rule | grep ^32765") })
	must(t, inside.fails(2, "unreachable", "ip", "route", "get", gateway.String()))
}

// Docker adds its default route whenever it prefers another network, also while a container starts, and fails if there is
// one with the same metric. A VPN's route must not leave the moved one behind as a fallback.
func TestMovedDefaultRouteYields(t *testing.T) {
	h, back, front := newTwoLegged(t, "--internal")
	inside := h.in(back.ns)
	h.startDaemon()
	inside.awaitOutput("default via "+h.segment("front").Gateway().String(), "ip", "route")
	inside.run("ip", "route", "add", "default", "via", front.addr.Next().String())
	inside.awaitOutput("[1]", "sh", "-c", `echo "[$(ip route | grep -c ^default)]"`)
	inside.awaitOutput("default via "+front.addr.Next().String(), "ip", "route")
}

func TestInternalNetwork(t *testing.T) {
	a, b := newPair(t, containernet.Docker, containernet.Podman)
	testInternalNetwork(t, a, b)
	testInternalNetworkBesideSwarm(t, a)
}

func TestInternalNetworkWithCurrentEngines(t *testing.T) {
	needRuntimes(t)
	dockerRoot, podmanRoot := unpacked(t, "MESH_DOCKER_ROOT"), unpacked(t, "MESH_PODMAN_ROOT")
	t.Parallel()
	s := newSite(t)
	a, b := s.add("h1", containernet.Docker), s.add("h2", containernet.Podman)
	a.run("sh", "-ec", useCurrentDocker, dockerRoot, podmanRoot)
	b.run("sh", "-ec", useCurrentPodman, podmanRoot)
	a.initNetwork()
	for _, h := range s.hosts {
		h.startEngine()
		h.startDaemon()
	}
	awaitHealthy(t, a, b)
	testInternalNetwork(t, a, b)
	testInternalNetworkBesideSwarm(t, a)
}

// The network back sorts first, so the engines give it the default route. The host a has Docker.
func testInternalNetwork(t *testing.T, a, b *host) {
	a.run("meshkv", "net", "create", "back", "--internal")
	createNetwork("back", a, b)
	createNetwork("front", a, b)
	a.site.serveOutside()
	for _, h := range a.site.hosts {
		h.runScript("db-"+h.name, idle, "--network", "back")
		h.run(h.runtime, "create", "--name", "web", "--network", "back", "-p", "80-81:50050-50051", "--dns", containernet.DNSAddr.String(), "--cap-add", "NET_RAW",
			"--cgroup-parent", os.Getenv(cgroupEnv), "localhost/box", "/bin/sh", "-c", "wget $0 2>/first; nc -ll -p 50051 -e cat", gateway.String())
		h.run(h.runtime, "network", "connect", "front", "web")
		h.run(h.runtime, "start", "web")
	}
	for h, other := range map[*host]*host{a: b, b: a} {
		h.awaitOutput("404", h.runtime, "exec", "web", "/bin/busybox", "cat", "/first")
		h.awaitPing("web", "outside.test", pingReplied)
		h.awaitPing("web", "db-"+other.name, pingReplied)
		h.dialFrom(gateway, 81)
		h.awaitPing("db-"+h.name, "db-"+other.name, pingReplied)
		h.awaitLookup("db-"+h.name, "outside.test", "NXDOMAIN")
		if arrives(t, h.adopt("db-"+h.name, "back").ns, h.site.outside, gateway) {
			t.Errorf("a packet has left the internal network on %s", h.name)
		}
	}
	awaitHealthy(t, a, b)

	for h, ordinary := range map[*host]string{a: "bridge", b: "podman"} {
		db := "db-" + h.name
		h.run(h.runtime, "network", "create", "--internal", "closed")
		h.run(h.runtime, "network", "connect", "closed", db)
		h.run(h.runtime, "network", "connect", ordinary, db)
		h.awaitLookup(db, "outside.test", "Address: "+gateway.String())
		h.awaitPing(db, gateway.String(), pingReplied)
		h.run(h.runtime, "network", "disconnect", ordinary, db)
		h.awaitLookup(db, "outside.test", "NXDOMAIN")
	}

	// Docker has published the port on back, but the container's requests leave through front.
	a.awaitOutput("echo!", "docker", "exec", "web", "/bin/sh", "-c", `echo "$( (echo echo; sleep 1) | timeout 3 nc $0 81)!"`, a.addr.String())

	// Docker sets its default route twice. The container then leaves the network that has received the route, and the internal one.
	for _, script := range []string{
		"docker network create aaa; docker network connect aaa web",
		"docker network disconnect aaa web",
		"docker network connect meshkv web; docker network disconnect front web",
		"docker network disconnect back web",
	} {
		a.run("sh", "-ec", script)
		a.awaitPing("web", "outside.test", pingReplied)
		a.dialFrom(gateway, 81)
	}
}

// Docker takes a container off docker_gwbridge when it joins a bridge network. The host has the internal network back.
func testInternalNetworkBesideSwarm(t *testing.T, h *host) {
	h.run("sh", "-ec", "docker swarm init --advertise-addr $0; docker network create -d overlay --attachable old", h.addr.String())
	h.awaitSwarm(h)
	h.runScript("moving", "nc -ll -p 80 -e cat", "--network", "old", "-p", "82:80")
	h.runScript("staying", idle, "--network", "old") // or Docker removes the overlay from the host during a restart
	h.runScript("manual", idle, "--network", "back")
	h.run("docker", "network", "connect", "docker_gwbridge", "manual")
	awaitNetworks := func(container, want string) {
		t.Helper()
		h.awaitOutput("["+want+" ]", "docker", "inspect", "-f", "[{{range $name, $_ := .NetworkSettings.Networks}}{{$name}} {{end}}]", container)
	}
	for _, step := range []struct{ command, networks string }{
		{"network connect back", "back docker_gwbridge old"},
		{"restart", "back docker_gwbridge old"},
		{"network disconnect back", "old"},
		{"network connect back", "back docker_gwbridge old"},
	} {
		h.run("sh", "-ec", "docker $0 moving", step.command)
		awaitNetworks("moving", step.networks)
		h.awaitPing("moving", "outside.test", pingReplied)
		h.dialFrom(gateway, 82)
	}
	h.run("docker", "network", "disconnect", "old", "moving")
	awaitNetworks("moving", "back")
	h.awaitLookup("moving", "outside.test", "NXDOMAIN")
	if arrives(t, h.adopt("moving", "back").ns, h.site.outside, gateway) {
		t.Error("the container still reaches the outside")
	}
	awaitNetworks("manual", "back docker_gwbridge")
}
