//go:build integration

package consul

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// A guide runs the examples of the pages on service discovery in a working directory of its own.
type guide struct {
	t      *testing.T
	dir    string
	blocks []string
}

// block returns the first code block that contains the given text.
func (g *guide) block(contains string) string {
	g.t.Helper()
	for _, block := range g.blocks {
		if strings.Contains(block, contains) {
			return block
		}
	}
	g.t.Fatalf("the pages have no example with %s", contains)
	return ""
}

// shell returns the arguments with which env runs a script in the working directory.
func (g *guide) shell(script string) []string {
	return []string{"-C", g.dir, "HOME=" + g.dir, "MESHKV_DATA_DIR=" + filepath.Join(g.dir, "meshkv"), "PATH=" + g.dir + ":" + os.Getenv("PATH"), "bash", "-ec", script}
}

// start runs a block until the test ends.
func (g *guide) start(contains string) {
	suite.Background(g.t, exec.Command("env", g.shell(g.block(contains))...))
}

// expect repeats a script until it succeeds with the given output.
func (g *guide) expect(script, want string) {
	g.t.Helper()
	suite.Eventually(g.t, script, want, func() string {
		out, err := output(g.t, "env", g.shell(script)...)
		if err != nil {
			return err.Error()
		}
		return out
	})
}

// console checks each command of a block against the output that follows it.
func (g *guide) console(contains string) {
	g.t.Helper()
	for _, step := range strings.Split("\n"+g.block(contains), "\n$ ")[1:] {
		command, want, _ := strings.Cut(step, "\n")
		g.expect(command, strings.TrimSpace(want))
	}
}

// TestGuide runs the commands of the service discovery guide as they are written.
func TestGuide(t *testing.T) {
	needsLong(t)
	suite.Needs(t, "curl", "jq", "dig", "python3", "traefik", "prometheus")
	t.Parallel()
	page := manual.Read(t, "../../docs/guide/services.md") + manual.Read(t, "../../docs/guide/load-balancers.md") + manual.Read(t, "../../docs/reference/discovery.md")
	g := &guide{t: t, dir: t.TempDir()}
	for i, part := range strings.Split(page, "\n```") {
		if _, block, _ := strings.Cut(part, "\n"); i%2 == 1 {
			g.blocks = append(g.blocks, block+"\n")
		}
	}

	g.start("meshkv agent")
	g.start("http.server")
	g.console("meshkv service register")
	g.console("$ dig")
	g.expect("exec >/dev/null; "+g.block("maintenance web on"), "")
	g.expect("dig +short @127.0.0.1 -p 8600 web.service.consul", "")
	g.expect("exec >/dev/null; "+g.block("maintenance web off"), "")
	g.expect(g.block("service/register"), "") // the same instance, through Consul's API
	g.console("health/service")

	writeFile(t, g.dir, "prometheus.yml", g.block("scrape_configs"))
	writeFile(t, g.dir, "nginx.hcl", g.block("template {"))
	check(t, os.Chmod(writeFile(t, g.dir, "nginx", "#!/bin/sh\necho \"$* ${MESHKV_FENCING_TOKEN:+locked}\" > reloaded\n"), 0o755))
	g.start("traefik --")
	g.start("prometheus --")
	g.start("consul-template -config")
	g.console("Host: web")
	g.console("activeTargets")
	g.console("$ cat upstream.conf")
	g.expect("cat reloaded", "-s reload locked")
	g.expect("exec >/dev/null; "+g.block("maintenance web on"), "")
	g.expect("cat upstream.conf", "server 127.0.0.1:65535 down;")
}
