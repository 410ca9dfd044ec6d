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
		h.run("docker", "network", "create", "shop")
		h.runScript("foreign", idle, "--network", "shop")
		h.run("sh", "-ec", "docker stop foreign; docker network rm shop")
		h.startDaemon()
	}
	awaitHealthy(t, s.hosts...)
	createNetwork("shop", s.hosts...)
	for _, h := range s.hosts {
		addr := h.segment("shop").Gateway().Next().Next().String()
		h.runScript("db", idle, "--network", "shop", "--network-alias", "primary", "--ip", addr)
		h.run("sh", "-ec", "docker network connect meshkv db; docker stop db")
		if pruned := h.run("docker", "network", "prune", "-f", "--filter", "label!=io.meshkv.network"); pruned != "" {
			t.Errorf("the guide's filter has not protected the networks: %s", pruned)
		}
		h.run("docker", "network", "prune", "-f")
		await(t, func() error { _, err := h.try("docker", "network", "inspect", "shop", "meshkv"); return err })
		h.run("docker", "start", "db")
		h.awaitLookup("db", "primary.shop.meshkv", addr)
		h.run("docker", "stop", "db")
		must(t, h.fails(1, "not found", "docker", "start", "foreign"))
	}
	old.awaitOutput("stopped containers on h2 use the network: db", "sh", "-c", "meshkv net rm shop 2>&1")

	await(t, func() error { return old.fails(3, "no network", "meshkv", "net", "ls", "shop") })
	old.run("meshkv", "net", "create", "shop", "--range", "10.208.0.0/13")
	createNetwork("shop", s.hosts...)
	for _, h := range s.hosts {
		h.run("docker", "start", "db")
		h.awaitLookup("db", "primary.shop.meshkv", h.segment("shop").Gateway().Next().Next().String())
	}
}

func TestStatusShowsMachinesInABlock(t *testing.T) {
	h, other := newPair(t, containernet.CNI, containernet.CNI)
	createNetwork("shop", h, other)
	awaitHealthy(t, h, other)
	keepOpen(t, h.endpointOn("shop").ns, h.ns, h.addr)()
	if out := h.run("sh", "-c", "meshkv net status 2>&1"); strings.Contains(out, "outside machines") {
		t.Errorf("a container counts as an outside machine:\n%s", out)
	}
	client := h.site.addOutside("10.48.8.7")
	h.in(h.site.outside).run("ip", "route", "add", h.addr.String(), "dev", "eth0", "src", client.String())
	if arrives(t, h.site.outside, h.ns, h.addr) {
		t.Error("the host accepts a packet from outside with a container's address")
	}
	h.run("sh", "-c", "echo nameserver 10.48.1.53 >>/etc/resolv.conf")
	out := h.run("sh", "-c", "meshkv net status 2>&1")
	if !strings.Contains(out, "dropped packets from 10.48.0.0/20") || !strings.Contains(out, "the name server 10.48.1.53") {
		t.Errorf("want the client's packets and the name server in:\n%s", out)
	}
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
