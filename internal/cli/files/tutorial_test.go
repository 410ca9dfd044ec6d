//go:build linux && integration

package files

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// TestTutorial follows docs/guide/files.md with real agents and nginx. All hosts share this
// machine, so each has its own /etc and port, and the test stands in for systemd.
func TestTutorial(t *testing.T) {
	nginx, err := exec.LookPath("nginx")
	if _, noCurl := exec.LookPath("curl"); err != nil || noCurl != nil {
		t.Skip("SKIPPED, NOT TESTED: nginx or curl is missing; .ci/tools installs them")
	}
	if _, err := ShellAt(t.Context(), slog.Default(), ":", time.Minute, "/"); err != nil {
		t.Skip("SKIPPED, NOT TESTED:", err)
	}
	binary, err := agents.Binary(t.Context(), t.TempDir())
	must(t, err)
	c := agents.NewForTest(t, agents.Options{Binary: binary, Agents: 3, Servers: 3, Secured: true})
	hosts := make(map[string]*tutorialHost)
	for i := range 3 {
		hosts[fmt.Sprint("host-", i+1)] = &tutorialHost{t: t, agent: c.Agents[i]}
		name := fmt.Sprint("web-", i+1)
		agent, err := c.Add(name)
		must(t, err)
		hosts[name] = newWebHost(t, agent, nginx)
	}
	must(t, c.Start(t.Context()))

	page := manual.Read(t, "../../../docs/guide/files.md")
	for _, block := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(page, -1) {
		if block[1] != "console" { // a file, whose first line is a comment with its path
			name, _, _ := strings.Cut(strings.TrimPrefix(block[2], "# "), "\n")
			for _, web := range expand("web-N") {
				hosts[web].create(name, block[2])
			}
			continue
		}
		for _, step := range manual.Steps(t, strings.ReplaceAll(block[2], "-N$", "-0$")) {
			for _, name := range expand(strings.Replace(step.Host, "-0", "-N", 1)) {
				hosts[name].follow(step)
			}
		}
	}
	// Each push that went live caused one reload, and the revert at web-1 another.
	for name, want := range map[string]int{"web-1": 5, "web-2": 3, "web-3": 3} {
		if got := strings.Count(manual.Read(t, filepath.Join(hosts[name].dir, "reloads")), "\n"); got != want {
			t.Errorf("%s reloaded nginx %d times, want %d", name, got, want)
		}
	}
}

func expand(host string) []string {
	if kind, all := strings.CutSuffix(host, "N"); all {
		return []string{kind + "1", kind + "2", kind + "3"}
	}
	return []string{host}
}

type tutorialHost struct {
	t     *testing.T
	agent *agents.Agent
	dir   string            // the working directory, which also has etc and bin
	env   []string          // of all commands
	local *strings.Replacer // adapts commands to this machine
}

func newWebHost(t *testing.T, agent *agents.Agent, nginx string) *tutorialHost {
	h := &tutorialHost{t: t, agent: agent, dir: t.TempDir()}
	h.env = []string{"PATH=" + h.dir + "/bin:" + os.Getenv("PATH"), "MESHKV_ADDR=" + agent.Addr(), "MESHKV_COPY_STATE=" + h.dir + "/state"}
	addrs, err := freeport.Addrs(1)
	must(t, err)
	h.local = strings.NewReplacer("/etc/", h.dir+"/etc/", "10.0.0.1N:8080", addrs[0])
	for name, script := range map[string]string{
		"sudo":      `exec "$@"`,
		"meshkv":    `exec ` + agent.Binary + ` "$@"`,
		"nginx":     `exec ` + nginx + ` -c /etc/nginx/nginx.conf -e stderr -g 'pid ` + h.dir + `/nginx.pid;' "$@"`,
		"systemctl": `[ "$*" = "reload-or-restart nginx" ] && echo >>` + h.dir + `/reloads && kill -HUP $(cat ` + h.dir + `/nginx.pid)`,
	} {
		h.create("bin/"+name, "#!/bin/sh\n"+script+"\n")
	}
	h.create("/etc/nginx/nginx.conf", "daemon off; events {} http { access_log off; include conf.d/*.conf; }")
	h.start("nginx", h.dir+"/bin/nginx", nil, nil)
	return h
}

func (h *tutorialHost) create(name, text string) {
	name = filepath.Join(h.dir, name)
	must(h.t, os.MkdirAll(filepath.Dir(name), 0o755))
	must(h.t, os.WriteFile(name, []byte(h.local.Replace(text)), 0o755))
}

func (h *tutorialHost) start(name, binary string, args, env []string) {
	d := &agents.Daemon{Name: name, Binary: binary, Args: args, Env: slices.Concat(h.env, env), Log: filepath.Join(h.dir, name+".log")}
	d.StartForTest(h.t)
}

// startUnit runs the command of the packaged unit template, with the variables of its file.
func (h *tutorialHost) startUnit(instance string) {
	unit := strings.ReplaceAll(manual.Read(h.t, "../../../packaging/systemd/meshkv-files@.service"), "%i", instance)
	setting := func(name string) string {
		return regexp.MustCompile("(?m)^" + name + "=(.*)$").FindStringSubmatch(unit)[1]
	}
	script := "set -a; . " + h.local.Replace(setting("EnvironmentFile")) + "; exec " + strings.TrimPrefix(setting("ExecStart"), "/usr/bin/")
	h.start("sync", "/bin/sh", []string{"-c", script}, nil)
}

func (h *tutorialHost) follow(step manual.Step) {
	h.t.Helper()
	if step.Command == "sudo systemctl stop meshkv" {
		h.agent.Kill()
		return
	}
	if instance, ok := strings.CutPrefix(step.Command, "sudo systemctl enable --now --quiet meshkv-files@"); ok {
		h.startUnit(instance)
		return
	}
	run := func(ctx context.Context) error {
		cmd := exec.CommandContext(ctx, "/bin/sh", "-c", h.local.Replace(step.Command))
		cmd.Dir, cmd.Env = h.dir, append(os.Environ(), h.env...)
		out, err := cmd.CombinedOutput()
		if wantFailure := strings.Contains(step.Output, "meshkv: "); !step.Matches(string(out)) || (err != nil) != wantFailure {
			return fmt.Errorf("%s at %s: %v, with the output:\n%s\nThe page shows:\n%s", step, h.agent.Name, err, out, step.Output)
		}
		h.t.Logf("%s$ %s\n%s", h.agent.Name, step.Command, out)
		return nil
	}
	// A person types more slowly than the test, so reads may wait. All other commands must succeed at once.
	if strings.HasPrefix(step.Command, "curl") || strings.Contains(step.Command, "files status") {
		must(h.t, agents.Await(h.t.Context(), agents.Timeout, "the output of the page", run))
	} else {
		must(h.t, run(h.t.Context()))
	}
}
