//go:build linux && integration

package containers

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/manual"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// replicaScript serves "starting" until the file /ready exists, and then its name.
const replicaScript = `rm -f /ready /healthy; mkdir -p /www; echo starting >/www/index.html; httpd -p 8080 -h /www
until test -e /ready; do sleep 0.2; done; echo $NAME >/page; mv /page /www/index.html; touch /healthy; ` + idle

func (h *host) startReplica(name string) {
	h.runScript(name, replicaScript, "--network", "shop", "--network-alias", "web", "-e", "NAME="+name, "--label", containernet.WaitHealthyLabel+"=true",
		"--health-cmd", "test -e /healthy", "--health-interval", "2s", "--health-start-period", "1h")
}

func (h *host) makeHealthy(name string) {
	h.run(h.runtime, "exec", name, "/bin/busybox", "touch", "/ready")
	if h.runtime == containernet.Podman { // which needs systemd to run the checks by itself
		await(h.t, func() error { _, err := h.try("podman", "healthcheck", "run", name); return err })
	}
}

// startProxy runs one of this machine's programs in a container on two networks, and publishes its port 80.
func (h *host) startProxy(program, port, config, args string) *webClient {
	path, err := exec.LookPath(program)
	must(h.t, err)
	must(h.t, os.WriteFile(h.path("/var/lib/"+program+".yml"), []byte(config), 0o644))
	flags := []string{"--network", "shop", "-p", port + ":80", "-v", path + ":/proxy:ro", "-v", "/var/lib/" + program + ".yml:/config.yml:ro", "--tmpfs", "/var/lib/nginx"}
	libraries, _ := filepath.Glob("/lib*") // the pattern is valid
	for _, path := range append(libraries, "/usr/lib", "/etc/passwd", "/etc/group") {
		flags = append(flags, "-v", path+":"+path+":ro")
	}
	h.runScript(program, "exec /proxy "+args, append(flags, "--cap-add", "NET_ADMIN")...)
	h.run(h.runtime, "network", "connect", "blog", program)
	if h.runtime == containernet.Podman { // which chooses among its default routes at random
		h.run("podman", "exec", program, "/bin/busybox", "ip", "route", "replace", "default", "via", h.segment("blog").Gateway().String())
	}
	v := &webClient{name: program, pages: map[string]int{}}
	var wg sync.WaitGroup
	h.t.Cleanup(wg.Wait)
	wg.Go(func() { v.visit(h.t.Context(), h.site.outside, "http://"+h.addr.String()+":"+port) })
	return v
}

// A webClient keeps requesting the shop's page from a proxy.
type webClient struct {
	name string

	mu       sync.Mutex     // protects the fields below
	pages    map[string]int // how often each has arrived
	failures []string       // since the last call of takeFailures
}

func (v *webClient) visit(ctx context.Context, from netlab.Namespace, address string) {
	browser := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DialContext: from.DialContext, DisableKeepAlives: true}}
	request, _ := http.NewRequestWithContext(ctx, "GET", address, nil) // the address is valid
	for request.Host = "shop.example.com"; wait.Sleep(ctx, 50*time.Millisecond) == nil; {
		page, err := fetchPage(&browser, request)
		v.mu.Lock()
		if err != nil {
			v.failures = append(v.failures, err.Error())
		} else {
			v.pages[page]++
		}
		v.mu.Unlock()
	}
}

func fetchPage(browser *http.Client, request *http.Request) (string, error) {
	response, err := browser.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", errors.New(response.Status)
	}
	body, err := io.ReadAll(response.Body)
	return strings.TrimSpace(string(body)), err
}

func (v *webClient) takeFailures() (failures []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	failures, v.failures = v.failures, nil
	return failures
}

// limitFailures checks how many requests of each webClient have failed since the last call.
func limitFailures(t *testing.T, webClients []*webClient, phase string, limit int) {
	t.Helper()
	for _, v := range webClients {
		failures := v.takeFailures()
		report := t.Logf
		if len(failures) > limit {
			report = t.Errorf
		}
		if n := len(failures); n > 0 {
			report("%s, %d requests to %s have failed: %q", phase, n, v.name, slices.Compact(failures))
		}
	}
}

func (v *webClient) seen() map[string]int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.pages)
}

// awaitPages waits until each webClient has received a page that many more times.
func awaitPages(t *testing.T, webClients []*webClient, page string, count int) {
	t.Helper()
	for _, v := range webClients {
		before := v.seen()[page]
		await(t, func() error {
			if seen := v.seen(); seen[page] < before+count {
				return fmt.Errorf("%s has served %v, want more of %s", v.name, seen, page)
			}
			return nil
		})
	}
}

// The limits for the failed requests of a webClient.
const (
	inFlight  = 1 // a replica that is killed takes its current request with it
	proxyDown = math.MaxInt
)

// The guide's nginx and Traefik stand before two replicas, through a rolling update and a reboot of each host that swaps addresses.
func TestGuideProxies(t *testing.T) {
	needPrograms(t, "nginx", "traefik")
	t.Parallel()
	recipes := manual.Blocks(t, "../../docs/network/proxy.md", "")
	for _, runtime := range []string{containernet.Docker, containernet.Podman} {
		t.Run(runtime, func(t *testing.T) {
			front, back := newPair(t, runtime, runtime)
			createNetwork("shop", front, back)
			createNetwork("blog", front, back)
			for _, h := range front.site.hosts {
				h.startReplica("old-" + h.name)
				h.makeHealthy("old-" + h.name)
			}
			webClients := []*webClient{
				front.startProxy("nginx", "80", "daemon off; pid /pid; events {} http { access_log off;"+recipes[1]+"}", "-e stderr -c /config.yml"),
				front.startProxy("traefik", "81", recipes[2], "--global.checknewversion=false --global.sendanonymoususage=false --providers.file.filename=/config.yml"),
			}
			awaitPages(t, webClients, "old-h1", 1)
			limitFailures(t, webClients, "before the proxy has started", proxyDown)
			for _, h := range front.site.hosts {
				awaitPages(t, webClients, "old-"+h.name, 1)
				h.startReplica("new-" + h.name)
				awaitPages(t, webClients, "old-"+h.name, 20)
				h.makeHealthy("new-" + h.name)
				awaitPages(t, webClients, "new-"+h.name, 1)
				limitFailures(t, webClients, "while a replica starts", 0)
				h.run(runtime, "stop", "old-"+h.name)
				awaitPages(t, webClients, "new-"+h.name, 20)
				limitFailures(t, webClients, "while a replica stops", inFlight)
			}
			rebootBackend(t, front, back, webClients)
			rebootProxy(t, front, webClients)
			for _, v := range webClients {
				seen := v.seen()
				t.Log(v.name, seen)
				if seen["starting"]+seen["admin"] > 0 {
					t.Errorf("%s has reached a starting replica or another service", v.name)
				}
			}
		})
	}
}

// rebootAndSwap reboots a host, and gives the address of its replica to another service. It calls whileOff in
// between, and starts neither the agent nor the daemon.
func (h *host) rebootAndSwap(whileOff func()) netip.Addr {
	replica := "new-" + h.name
	addr := h.adopt(replica, "shop").addr
	h.run("cp", "-r", "/etc/containers", "/var/lib/etc") // podman's networks; only /var/lib is on the disk
	h.powerOff()
	whileOff()
	h.boot()
	h.run("cp", "-rT", "/var/lib/etc", "/etc/containers")
	h.run("meshkv", "net", "guard")
	h.startEngine()
	h.runScript("admin", "echo admin >/index.html; httpd -f -p 8080", "--network", "shop", "--ip", addr.String())
	h.run(h.runtime, "start", replica)
	return addr
}

func rebootBackend(t *testing.T, front, back *host, webClients []*webClient) {
	addr := back.rebootAndSwap(func() {
		awaitPages(t, webClients, "new-h1", 2)
		limitFailures(t, webClients, "while the other host loses power", inFlight)
	})
	// The agent brings the old names back, and is then too slow to take the new ones.
	back.startAgent()
	front.awaitLookup("nginx", "web.shop.meshkv", addr.String())
	back.agent.stop(syscall.SIGKILL)
	back.startDaemon()
	time.Sleep(6 * time.Second) // the daemon restores the tunnel without its agent
	back.startAgent()
	front.awaitPing("nginx", "admin.shop.meshkv", pingReplied)
	awaitPages(t, webClients, "new-h1", 20)
	back.makeHealthy("new-h2")
	awaitPages(t, webClients, "new-h2", 1)
	limitFailures(t, webClients, "while the other host boots", 0)
}

// rebootProxy starts the proxies before meshkv, as a restart policy does.
func rebootProxy(t *testing.T, front *host, webClients []*webClient) {
	front.rebootAndSwap(func() {})
	front.run(front.runtime, "start", "nginx", "traefik")
	front.startAgent()
	front.startDaemon()
	awaitPages(t, webClients, "new-h2", 1)
	limitFailures(t, webClients, "while the proxy's host is down", proxyDown)
	awaitPages(t, webClients, "new-h2", 20)
	front.makeHealthy("new-h1")
	awaitPages(t, webClients, "new-h1", 20)
	limitFailures(t, webClients, "after the proxy's host has booted", 0)
}
