//go:build linux && integration

package containers

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// These tests run the README's four jobs as written, on hosts that each have their own network, /etc and /var/lib.

const readme = "../../README.md"

// newReadmeCluster returns host-1 and host-2 of the README's cluster. Only host-1 is a server.
func newReadmeCluster(t *testing.T) (one, two *host) {
	need(t)
	t.Parallel()
	s := newSite(t)
	one, two = s.add("host-1", containernet.Docker), s.add("host-2", containernet.Docker)
	for _, h := range s.hosts {
		h.run("sh", "-ec", `printf '#!/bin/sh\nexec "$@"\n' >/opt/bin/sudo; chmod +x /opt/bin/sudo; cp "$0" /etc`, absolute(t, "../../packaging/meshkv.toml"))
		h.flags = append(h.flags, "--config", "/etc/meshkv.toml")
	}
	return one, two
}

func absolute(t *testing.T, path string) string {
	path, err := filepath.Abs(path)
	must(t, err)
	return path
}

// repeatable matches the commands that may be repeated until their output matches, because a person types more slowly than the test.
var repeatable = regexp.MustCompile(`^dig |meshkv get |meshkv net create | ping `)

// followReadme runs the console blocks of a section, and compares their output with the README. The hosts have no systemd, so it
// starts and stops the units' commands itself.
func (s *site) followReadme(heading string) {
	s.t.Helper()
	for _, block := range manual.Blocks(s.t, readme, heading) {
		for _, step := range manual.Steps(s.t, block) {
			h := s.hosts[step.Host[len("host-")]-'1']
			run := func() error {
				out, err := h.try("sh", "-c", "exec 2>&1; cd /run; "+step.Command)
				if err == nil && !step.Matches(out) {
					err = fmt.Errorf("%s printed:\n%s\nThe README shows:\n%s", step, out, step.Output)
				}
				s.t.Logf("%s\n%s", step, out)
				return err
			}
			switch {
			case step.Command == "sudo systemctl restart meshkv":
				h.agent.stop(syscall.SIGTERM)
				h.startAgent()
			case step.Command == "sudo systemctl enable --now --quiet meshkv-net":
				h.start("net", "meshkv", "net", "run")
				h.record()
			case strings.HasPrefix(step.Command, "sudo meshkv files sync "):
				h.start("sync", "sh", "-c", step.Command)
				s.hosts[0].awaitOutput(h.name+"\t-\tok", "meshkv", "files", "status", strings.Fields(step.Command)[4], "-o", "raw")
			case repeatable.MatchString(step.Command):
				await(s.t, run)
			default:
				must(s.t, run())
			}
		}
	}
}

func TestReadmeServices(t *testing.T) {
	needPrograms(t, "dig")
	one, two := newReadmeCluster(t)
	var db net.Listener
	must(t, one.ns.Do(func() (err error) { db, err = net.Listen("tcp4", ":5432"); return err }))
	defer db.Close()
	one.site.followReadme("Find services")

	dig := []string{"dig", "@127.0.0.1", "-p", "8600", "db.service.consul"}
	two.awaitOutput("\t"+one.addr.String(), dig...)
	must(t, db.Close())
	two.awaitOutput("NXDOMAIN", dig...)
}

// nginxScript starts nginx without a site.
const nginxScript = `mkdir -p /var/lib/nginx /etc/nginx/conf.d
echo 'daemon off; pid /run/nginx.pid; error_log stderr; events {} http { access_log off; include conf.d/*.conf; }' >/etc/nginx/nginx.conf
exec nginx`

func TestReadmeConfiguration(t *testing.T) {
	needPrograms(t, "nginx", "curl")
	one, two := newReadmeCluster(t)
	two.start("nginx", "sh", "-ec", nginxScript)
	await(t, func() error { _, err := os.Stat(two.path("/run/nginx.pid")); return err })
	const site = `server { listen 8080; return 200 "from the push"; }`
	writeSite := func(text string) { one.run("sh", "-ec", `mkdir -p /run/site; echo "$0" >/run/site/site.conf`, text) }
	writeSite(site)
	one.site.followReadme("Ship configuration")
	two.awaitOutput("from the push", "curl", "--noproxy", "*", "-sS", "127.0.0.1:8080")

	writeSite("misspelled on;")
	must(t, one.fails(1, "unknown directive", "meshkv", "files", "push", "/run/site", "deploy/site"))
	if got := two.run("cat", "/etc/nginx/conf.d/site.conf"); got != site {
		t.Errorf("after a failed check, host-2 has %q, want the previous file", got)
	}
}

// daemonHeader makes a program of the README's Go block.
const daemonHeader = `package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)
`

func TestReadmeDaemon(t *testing.T) {
	one, two := newReadmeCluster(t)
	dir := t.TempDir()
	source, binary := filepath.Join(dir, "main.go"), filepath.Join(dir, "myapp")
	must(t, os.WriteFile(source, []byte(daemonHeader+manual.Blocks(t, readme, "Embed in a Go daemon")[0]), 0o600))
	_, err := agents.Output(exec.CommandContext(t.Context(), "go", "build", "-o", binary, source))
	must(t, err)

	h := one.site.addBare("host-3", containernet.Docker)
	join := "JOIN=" + one.run("meshkv", "join-token", "-o", "raw")
	start := func(log string) *proc { return h.start(log, "env", join, binary) }
	awaitColor := func(log, color string) {
		t.Helper()
		h.awaitOutput("the color is "+color, "cat", filepath.Join(h.disk, log+".log"))
	}
	one.run("meshkv", "put", "config/color", "blue")
	daemon := start("first")
	awaitColor("first", "blue")
	one.powerOff()
	two.run("meshkv", "put", "config/color", "green")
	awaitColor("first", "green")

	two.powerOff()
	if daemon.stop(syscall.SIGTERM); !daemon.cmd.ProcessState.Success() {
		t.Errorf("after SIGTERM: %v, want exit code 0", daemon.cmd.ProcessState)
	}
	start("alone")
	awaitColor("alone", "green")
}

func TestReadmeContainers(t *testing.T) {
	needRuntimes(t)
	one, _ := newReadmeCluster(t)
	for _, h := range one.site.hosts {
		h.startEngine()
		h.run("docker", "tag", "localhost/box", "busybox")
	}
	one.site.followReadme("Connect containers")
}
