//go:build linux && integration

package containers

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
)

// unpacked returns the directory into which .ci/tools has put a program, or skips the test.
func unpacked(t *testing.T, variable string) string {
	if os.Getenv(variable) == "" {
		t.Skipf("SKIPPED, NOT TESTED: %s is not set; .ci/tools sets it", variable)
	}
	return os.Getenv(variable)
}

// useCurrentDocker puts a current Docker before Debian's in the host's PATH. It needs the runc that comes with podman.
const useCurrentDocker = `ln -s "$0"/usr/bin/* "$0"/usr/sbin/* "$1"/bin/runc /opt/bin`

// useCurrentPodman does the same for podman, with the nftables driver, and adds the link of the package podman-docker.
const useCurrentPodman = `mkdir -p /etc/containers /run/podman
printf '#!/bin/sh\nCONTAINERS_CONF=/run/current.conf CONTAINERS_STORAGE_CONF=/etc/containers/storage.conf exec %s/bin/podman "$@"\n' "$0" >/opt/bin/podman
chmod +x /opt/bin/podman
cat >/run/current.conf <<EOF
[containers]
default_ulimits=[]
[engine]
cgroup_manager="cgroupfs"
events_logger="file"
runtime="$0/bin/runc"
conmon_path=["$0/bin/conmon"]
helper_binaries_dir=["$0/lib/podman", "$0/bin"]
[network]
network_backend="netavark"
network_config_dir="/etc/containers/networks"
firewall_driver="nftables"
EOF
ln -s podman/podman.sock /run/docker.sock`

// startFirewalld runs firewalld with its default zone, in which only the ports of the guide are open.
func (h *host) startFirewalld(root string) {
	h.run("sh", "-ec", `mkdir -p /run/dbus; cp -r "$0"/etc/firewalld /etc; ln -s "$0"/usr/bin/firewall-cmd /opt/bin
echo '<busconfig><listen>unix:path=/run/dbus/system_bus_socket</listen><policy context="default">
<allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>' >/run/dbus.conf
dbus-daemon --config-file /run/dbus.conf --fork >/dev/null 2>&1`, root)
	h.start("firewalld", root+"/usr/sbin/firewalld", "--nofork", "--nopid", "--log-target", "console", "--default-config", root+"/usr/lib/firewalld")
	await(h.t, func() error {
		_, err := h.try("firewall-cmd", "--add-port=7950/tcp", "--add-port=7950/udp", "--add-port=4789/udp", "--add-port=7952/udp")
		return err
	})
}

// composeFile is the same on all hosts. The application connects once, as soon as it starts.
const composeFile = `x-service: &service
  image: localhost/box
  pull_policy: never
  cgroup_parent: %s
  stop_signal: SIGKILL
  networks: [default, meshkv]
  dns: 169.254.79.53
services:
  db:
    <<: *service
    hostname: ${COMPOSE_PROJECT_NAME}-primary
    command: /bin/busybox nc -ll -p 5432 -e /bin/busybox echo db of ${COMPOSE_PROJECT_NAME}
  app:
    <<: *service
    command: /bin/busybox sh -c "/bin/busybox nc db 5432 -e /bin/busybox sh -c 'cat >/reply'; exec sleep 3600"
networks:
  meshkv:
    external: true
`

func (h *host) composeUp(project, service string) {
	h.t.Helper()
	must(h.t, os.WriteFile(h.path("/run/compose.yaml"), fmt.Appendf(nil, composeFile, os.Getenv(cgroupEnv)), 0o600))
	await(h.t, func() error { _, err := h.try(h.runtime, "network", "inspect", "meshkv"); return err })
	h.run("docker-compose", "-f", "/run/compose.yaml", "-p", project, "up", "-d", service)
}

// awaitOutput waits until a command prints the text, whatever its exit code.
func (h *host) awaitOutput(text string, args ...string) {
	h.t.Helper()
	await(h.t, func() error {
		if out, err := h.try(args...); !strings.Contains(fmt.Sprint(out, err), text) {
			return fmt.Errorf("%s: %s printed %q (%v), want %q", h.name, args, out, err, text)
		}
		return nil
	})
}

// runWith starts a container on the network with other flags than those of the guide.
func (h *host) runWith(name string, flags ...string) {
	h.t.Helper()
	args := append([]string{h.runtime, "run", "-d", "--network", "meshkv", "--name", name, "--cap-add", "NET_RAW", "--stop-signal", "KILL", "--cgroup-parent", os.Getenv(cgroupEnv)}, flags...)
	h.run(append(args, "localhost/box", "/bin/sleep", "3600")...)
}

// awaitPing waits until ping, in a container, prints the text.
func (h *host) awaitPing(container, target, text string) {
	h.t.Helper()
	h.awaitOutput(text, h.runtime, "exec", container, "/bin/ping", "-c1", "-W1", target)
}

const pingReplied, pingUnknown = "1 packets received", "bad address"

// TestCurrentEngines has a host with Debian's Docker, one with a current Docker, and one
// with a current podman, its nftables driver and firewalld.
func TestCurrentEngines(t *testing.T) {
	needRuntimes(t)
	needPrograms(t, "docker-compose", "dbus-daemon")
	dockerRoot, podmanRoot, firewalldRoot := unpacked(t, "MESH_DOCKER_ROOT"), unpacked(t, "MESH_PODMAN_ROOT"), unpacked(t, "MESH_FIREWALLD_ROOT")
	t.Parallel()
	s := newSite(t)
	old, docker, podman := s.add("h1", containernet.Docker), s.add("h2", containernet.Docker), s.add("h3", containernet.Podman)
	docker.run("sh", "-ec", useCurrentDocker, dockerRoot, podmanRoot)
	podman.run("sh", "-ec", useCurrentPodman, podmanRoot)
	podman.startFirewalld(firewalldRoot)
	old.initNetwork()
	for _, h := range s.hosts {
		h.startEngine()
		h.daemon = h.start("net", "meshkv", "net", "run") // detects the engine
	}
	t.Log(docker.run("docker", "version", "-f", "Docker {{.Server.Version}}"), podman.run("podman", "--version"))

	web, cache, queue := old.runContainer("web"), docker.runContainer("cache"), podman.runContainer("queue")
	web.awaitNames(cache, queue)
	for _, c := range []*container{web, cache, queue} {
		for _, other := range []*container{web, cache, queue} {
			expectSource(t, c, other.ns, other.addr, c.addr)
		}
	}
	testCompose(t, old, docker, podman)
	testResolverAccess(t, docker, podman)
	awaitHealthy(t, s.hosts...)
	for _, h := range s.hosts { // a rule that the kernel prints differently would be installed at every repair
		log, err := os.ReadFile(filepath.Join(h.disk, "net.log"))
		if err != nil || strings.Count(string(log), "configured the kernel") > 10 {
			t.Errorf("%s keeps repairing the kernel (%v):\n%s", h.name, err, log)
		}
	}
	cache = testOlderNetwork(t, docker, queue)
	// The exceptions in the rules of the engines and of firewalld also cover the other tunnel.
	old.run("meshkv", "net", "init", testRange, "--tunnel", "wireguard")
	for _, h := range s.hosts {
		await(t, func() error { return h.fails(1, "does not exist", "ip", "link", "show", containernet.TunnelName) })
	}
	awaitHealthy(t, s.hosts...)
	expectSource(t, queue, cache.ns, cache.addr, queue.addr)
	expectSource(t, cache, queue.ns, queue.addr, cache.addr)
	testEngineChanges(t, web, cache)

	podman.run("podman", "rm", "-f", "-t", "0", "--all")
	podman.run("meshkv", "net", "leave")
	if left := podman.run("nft", "list", "ruleset"); strings.Contains(left, "ip meshkv") || strings.Contains(left, "meshkv-") {
		t.Errorf("h3 has left, but still has:\n%s", left)
	}
}

// The network blog_default sorts before meshkv, and so has the default route. shop_default sorts after it.
func testCompose(t *testing.T, old, docker, podman *host) {
	docker.composeUp("blog", "db")
	podman.awaitPing("queue", "db.blog.meshkv", pingReplied)
	for _, h := range []*host{old, podman} {
		h.composeUp("blog", "app")
		h.awaitOutput("db of blog", h.runtime, "exec", "blog-app-1", "/bin/busybox", "cat", "/reply")
	}
	old.composeUp("shop", "db")
	podman.awaitPing("queue", "shop-primary", pingReplied)
	podman.awaitPing("queue", "app.blog.meshkv", pingReplied)
	podman.run("docker-compose", "-f", "/run/compose.yaml", "-p", "blog", "down") // podman's own resolver holds port 53

	podman.runWith("worker", "--label", "com.docker.compose.project=blog")
	old.awaitPing("web", "worker", pingReplied)
	for range 5 { // the order of addresses is random
		got := podman.run("podman", "exec", "worker", "/bin/sh", "-c", "nc db 5432 -e /bin/sh -c 'cat >/reply'; cat /reply")
		if got != "db of blog" {
			t.Errorf("a container of blog reached the %s, want its own", got)
		}
	}
}

// testResolverAccess covers the ways in which a container reaches the resolver, or does not.
func testResolverAccess(t *testing.T, docker, podman *host) {
	podman.runWith("plain")
	podman.awaitPing("plain", "web", pingReplied)
	docker.runWith("plain2")
	docker.awaitOutput("note: the container plain2 cannot resolve", "meshkv", "net", "status")

	// Like Pi-hole, this container publishes port 53.
	for _, h := range []*host{docker, podman} {
		h.runWith("hole-"+h.name, "-p", "53:53", "-p", "53:53/udp", "--dns", h.record().Gateway().String())
		h.awaitPing("hole-"+h.name, "web", pingReplied)
	}
	// Without the daemon, inherited name servers answer directly.
	podman.daemon.stop(syscall.SIGTERM)
	podman.awaitPing("plain", "outside.test", pingReplied)
	podman.startDaemon()
	podman.awaitPing("hole-h3", "web", pingReplied)

	podman.runWith("searching", "--dns-search", "wildcard.test")
	await(t, func() error {
		return podman.fails(1, "wildcard.test hides the names of containers from the container searching", "meshkv", "net", "status")
	})
	podman.run("podman", "rm", "-f", "-t", "0", "searching")

	docker.run("nft", "table inet filter { chain input { type filter hook input priority 0; policy drop; iifname { lo, eth0 } accept; ip protocol icmp accept; }; }")
	await(t, func() error {
		return docker.fails(1, "'inet filter input' has the INPUT policy drop", "meshkv", "doctor")
	})
	out, _ := docker.try("meshkv", "net", "status")
	_, fix, _ := strings.Cut(out, "configuration: ")
	fix, _, _ = strings.Cut(fix, "\n")
	docker.run("sh", "-c", fix)
	docker.awaitPing("cache", "web", pingReplied)
	docker.run("nft", "delete table inet filter")
}

// A network that an earlier version has created lacks the option with which Docker 28 lets packets in.
// testOlderNetwork replaces the containers of h, and returns the new "cache".
func testOlderNetwork(t *testing.T, h *host, peer *container) *container {
	h.awaitOutput("nat-unprotected", "docker", "network", "inspect", "meshkv")
	h.daemon.stop(syscall.SIGTERM)
	h.run("sh", "-ec", "docker rm -f $(docker ps -aq); docker network rm meshkv")
	h.run("docker", "network", "create", "--label", "io.meshkv.network="+testRange, "--subnet", h.record().Subnet.String(),
		"-o", "com.docker.network.bridge.name="+containernet.BridgeName, "meshkv")
	h.startDaemon()
	c := h.runContainer("cache")
	peer.host.awaitPing(peer.id, c.name, pingReplied)
	expectSource(t, peer, c.ns, c.addr, peer.addr)
	return c
}

// testEngineChanges covers firewalls, health checks, a new MTU and an engine that stops.
func testEngineChanges(t *testing.T, web, cache *container) {
	h := cache.host
	h.runWith("neighbor")
	// A rule that lets pings pass, and rejects connections with the error of a closed port.
	h.run("iptables", "-I", "DOCKER-USER", "-o", "meshkv0", "-p", "tcp", "--syn", "-j", "REJECT")
	await(t, func() error { return web.host.fails(1, "does not answer over TCP", "meshkv", "net", "status") })
	h.run("sh", "-ec", "iptables -P FORWARD DROP; iptables -F; ip addr flush dev meshkv0")
	for _, target := range []string{"web", "neighbor", "outside.test"} {
		h.awaitPing("cache", target, pingReplied)
	}

	h = web.host
	h.runWith("api", "--health-cmd", "! test -e /sick", "--health-interval", "1s", "--health-retries", "1")
	cache.host.awaitPing("cache", "api", pingReplied)
	h.run("docker", "exec", "api", "/bin/busybox", "touch", "/sick")
	cache.host.awaitPing("cache", "api", pingUnknown)

	// The engine's network stays when the MTU changes, and large segments still pass.
	for _, h := range h.site.hosts {
		h.daemon.stop(syscall.SIGTERM)
		h.daemon = h.start("net", "meshkv", "net", "run", "--mtu", "1370")
	}
	awaitHealthy(t, h.site.hosts...)
	expectSource(t, web, cache.ns, cache.addr, web.addr)

	h.run("sh", "-c", "kill $(cat /run/docker.pid)")
	cache.host.awaitPing("cache", "web", pingUnknown)
}
