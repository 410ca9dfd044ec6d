//go:build linux && integration

package containers

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
)

func TestStoppedContainers(t *testing.T) {
	needRuntimes(t)
	dockerRoot, podmanRoot := unpacked(t, "MESH_DOCKER_ROOT"), unpacked(t, "MESH_PODMAN_ROOT")
	t.Parallel()
	s := newSite(t)
	old, current := s.add("h1", containernet.Docker), s.add("h2", containernet.Docker)
	current.run("sh", "-ec", useCurrentDocker, dockerRoot, podmanRoot)
	old.initNetwork()
	for _, h := range s.hosts {
		h.startEngine()
		h.startDaemon()
	}
	awaitHealthy(t, s.hosts...)
	createNetwork("shop", s.hosts...)
	for _, h := range s.hosts {
		addr := h.segment("shop").Gateway().Next().Next().String()
		h.runScript("db", idle, "--network", "shop", "--network-alias", "primary", "--ip", addr)
		h.run("sh", "-ec", "docker network connect meshkv db; docker stop db; docker network prune -f")
		await(t, func() error { _, err := h.try("docker", "start", "db"); return err })
		h.awaitLookup("db", "primary.shop.meshkv", addr)
		h.run("docker", "stop", "db")
	}
	old.awaitOutput("stopped containers on h2 use the network: db", "sh", "-c", "meshkv net rm shop 2>&1")
}

// An access token for the definitions alone may not ask the hosts.
func TestCreateWithNarrowToken(t *testing.T) {
	h, _ := newPair(t, containernet.CNI, containernet.CNI)
	token := h.run("meshkv", "token", "ci", "--read", "*", "--write", "overlay/network/named/", "-o", "raw")
	out := h.run("env", "MESHKV_ACCESS_TOKEN="+token, "MESHKV_ADDR=https://127.0.0.1:7951", "sh", "-ec", "meshkv net create shop 2>&1; meshkv net rm shop")
	if !strings.Contains(out, "the hosts were not asked") {
		t.Errorf("got %q, want a note on the missing permission", out)
	}
}

// The network back sorts first, so the engines give it the default route.
func TestInternalNetwork(t *testing.T) {
	a, b := newPair(t, containernet.Docker, containernet.Podman)
	a.run("meshkv", "net", "create", "back", "--internal")
	createNetwork("back", a, b)
	createNetwork("front", a, b)
	for _, h := range a.site.hosts {
		h.runScript("db-"+h.name, idle, "--network", "back")
		h.runScript("web", "nc -ll -p 50051 -e cat", "--network", "back", "-p", "80:50051", "--cap-add", "NET_ADMIN")
		h.run(h.runtime, "network", "connect", "front", "web")
	}
	for h, other := range map[*host]*host{a: b, b: a} {
		h.awaitPing("web", "outside.test", pingReplied)
		h.awaitPing("web", "db-"+other.name, pingReplied)
		h.dialFrom(gateway, 80)
		h.awaitPing("db-"+h.name, "db-"+other.name, pingReplied)
		h.awaitLookup("db-"+h.name, "outside.test", "NXDOMAIN")
		if arrives(t, h.adopt("db-"+h.name, "back").ns, h.site.outside, gateway) {
			t.Errorf("a packet has left the internal network on %s", h.name)
		}
	}
	awaitHealthy(t, a, b)

	a.run("sh", "-ec", "docker network connect meshkv web; docker network disconnect front web")
	a.awaitPing("web", "outside.test", pingReplied)
	a.dialFrom(gateway, 80)

	// A container that chooses its own default route, as for a VPN, keeps no other way out.
	a.run("docker", "exec", "web", "/bin/busybox", "ip", "route", "replace", "default", "via", a.adopt("db-h1", "back").addr.String())
	await(t, func() error { return a.fails(1, "", "docker", "exec", "web", "/bin/sh", "-c", "ip rule | grep ^32765") })
}
