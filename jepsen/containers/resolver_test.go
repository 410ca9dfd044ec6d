//go:build linux && integration

package containers

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
)

// awaitLookup waits until a query of meshkv's resolver from a container prints the text.
func (h *host) awaitLookup(container, name, text string) {
	h.t.Helper()
	h.awaitOutput(text, h.runtime, "exec", container, "/bin/busybox", "nslookup", "-type=a", name, containernet.DNSAddr.String())
}

func TestNamesBesideTheLAN(t *testing.T) {
	a, b := newPair(t, containernet.Docker, containernet.Podman)
	createNetwork("backend", a, b)
	createNetwork("test", a, b)
	a.runScript("web", idle, "--network", "backend")
	a.run("docker", "network", "connect", "test", "web")
	b.runScript("nas", idle, "--network", "meshkv")
	b.runScript("outside", idle, "--network", "test", "--network-alias", "cache")
	b.runScript("database", idle, "--network", "backend")
	db, lan := b.adopt("database", "backend").addr.String(), "Address: "+gateway.String()
	a.awaitPing("web", "cache.test", pingReplied)
	a.awaitLookup("web", "database", db)
	_, forwarded := a.site.capture("\x08database")
	a.awaitLookup("web", "database.backend", db)
	a.awaitLookup("web", "nas", lan)
	a.awaitLookup("web", "outside.test", lan)

	for _, h := range []*host{a, b} { // on the engine's default network
		h.runScript("plain", idle)
		h.awaitLookup("plain", "nas", lan)
		h.awaitLookup("plain", "nas.service.consul", "NXDOMAIN")
	}

	a.agent.stop(syscall.SIGKILL)
	a.daemon.stop(syscall.SIGTERM)
	a.startDaemon()
	a.awaitLookup("web", "database", db)
	a.awaitPing("web", "nas.service.consul", "PING")
	a.startAgent()
	b.run("podman", "stop", "database")
	a.awaitLookup("web", "database", "NXDOMAIN")
	a.daemon.stop(syscall.SIGTERM)
	a.startDaemon()
	a.awaitLookup("web", "database", "NXDOMAIN")
	a.awaitLookup("web", "database.backend", "NXDOMAIN")
	if n := forwarded.Load(); n > 0 {
		t.Errorf("%d packets on the switch contain a name of the network", n)
	}
}

func TestStoppedContainerKeepsItsNameInItsProject(t *testing.T) {
	a, b := newPair(t, containernet.Docker, containernet.Podman)
	createNetwork("apps", a, b)
	for _, network := range []string{"apps", "meshkv"} {
		start := func(h *host, project, service string) string {
			name := project + "-" + service + "-" + network
			h.runScript(name, idle, "--network", network, "--network-alias", service, "--label", "com.docker.compose.project="+project)
			return name
		}
		web, own, other := start(a, "shop", "web"), start(b, "shop", "db"), start(b, "blog", "db")
		a.awaitLookup(web, "db.blog.meshkv", b.adopt(other, network).addr.String())
		a.daemon.stop(syscall.SIGTERM)
		b.run("podman", "stop", own)
		a.startDaemon()
		a.awaitLookup(web, "db", "NXDOMAIN")
		a.awaitOutput("the db of the project shop is stopped on h2", "meshkv", "net", "status")
		b.run("podman", "rm", own)
		a.awaitOutput("the other db is hidden from "+web, "meshkv", "net", "status")
		a.run("docker", "restart", "-t", "0", web)
		a.awaitLookup(web, "db", "NXDOMAIN")
		a.run("docker", "rm", "-f", web)
		start(a, "shop", "web")
		if network != "meshkv" { // the name has clashed there
			a.daemon.stop(syscall.SIGTERM)
			a.startDaemon()
		}
		a.awaitLookup(web, "db", b.adopt(other, network).addr.String())
	}
}

func TestReusedAddressIsClosedWithoutTheAgent(t *testing.T) {
	a, b := newPair(t, containernet.Podman, containernet.Docker)
	createNetwork("apps", a, b)
	a.runScript("web", idle, "--network", "apps")
	b.runScript("db", idle, "--network", "apps")
	addr := b.adopt("db", "apps").addr
	a.awaitPing("web", "db", pingReplied)
	b.agent.stop(syscall.SIGKILL)
	b.run("docker", "restart", "db")
	a.awaitPing("web", "db", pingReplied)

	b.run("docker", "stop", "db")
	b.runScript("mail", idle, "--network", "apps", "--ip", addr.String())
	a.awaitOutput("100% packet loss", "podman", "exec", "web", "/bin/busybox", "ping", "-c", "1", "-W", "2", "db")
	b.awaitPing("mail", "web", pingReplied)
	b.startAgent()
	a.awaitPing("web", "mail", pingReplied)
	a.awaitLookup("web", "db", "NXDOMAIN")
}

func TestNoQueryLeavesAtBoot(t *testing.T) {
	other, h := newPair(t, containernet.CNI, containernet.CNI)
	createNetwork("shop", other, h)
	h.powerOff()
	h.boot()
	h.run("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
	containers := []*container{h.endpoint(), h.endpointOn("shop")}
	for i, script := range []string{"true", "meshkv net guard; ip rule add pref 50 lookup main", "ip rule del pref 50; nft flush ruleset"} {
		h.run("sh", "-ec", script)
		name := fmt.Sprint("secret", i)
		_, leaked := h.site.capture(name)
		for _, c := range containers {
			h.in(c.ns).try("timeout", "1", "busybox", "nslookup", name, containernet.DNSAddr.String()) // nothing answers
		}
		if n := leaked.Load(); n > 0 != (i == 0) {
			t.Errorf("after %q, %d queries have left the host", script, n)
		}
	}
}

// The LAN has a nas too. The container with that alias has never run, so the catalog has never had the name.
func TestNameOfCreatedContainerIsNotForwarded(t *testing.T) {
	a, b := newPair(t, containernet.Docker, containernet.Podman)
	createNetwork("backend", a, b)
	expect := func(answer string) {
		t.Helper()
		a.awaitLookup("web", "nas", answer)
		b.awaitLookup("web", "nas", answer)
	}
	a.runScript("web", idle, "--network", "backend")
	b.runScript("web", idle, "--network", "backend")
	for _, h := range a.site.hosts {
		h.run(h.runtime, "create", "--name", "storage", "--network", "backend", "--network-alias", "nas", "localhost/box", "/bin/sh")
		expect("NXDOMAIN")
		b.agent.stop(syscall.SIGKILL)
		b.daemon.stop(syscall.SIGTERM)
		b.startDaemon()
		expect("NXDOMAIN")
		b.startAgent()
		h.run(h.runtime, "rm", "storage")
		expect("Address: " + gateway.String())
	}
}
