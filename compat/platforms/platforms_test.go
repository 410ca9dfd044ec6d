//go:build linux && amd64 && integration

package platforms

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

func TestWindows(t *testing.T) { testBinary(t, windows(t)) }

func TestARM64(t *testing.T) { testBinary(t, arm64(t)) }

func testBinary(t *testing.T, binary string) {
	t.Run("demo", func(t *testing.T) {
		out, err := agents.Output(exec.CommandContext(t.Context(), binary, "demo"))
		if err != nil || !strings.Contains(out, "every check held") {
			t.Errorf("%v\n%s", err, out)
		}
	})
	t.Run("servers", func(t *testing.T) { testServers(t, binary) })
}

// testServers takes three servers through a crash of all, a mistake, and a restore.
func testServers(t *testing.T, binary string) {
	ctx := t.Context()
	c := agents.NewForTest(t, agents.Options{Binary: binary, Agents: 3, Servers: 3})
	must(t, c.Start(ctx))
	first := c.Agents[0]
	run := func(a *agents.Agent, args ...string) string {
		t.Helper()
		out, err := a.Run(ctx, args...)
		must(t, err)
		return out
	}
	keys := []string{"config/key", "locks/key"}
	expect := func(a *agents.Agent, when string) {
		t.Helper()
		for _, key := range keys {
			if got := run(a, "get", key); got != "value" {
				t.Errorf("%s, %s has %s = %q", when, a.Name, key, got)
			}
		}
	}
	run(first, "keyspace", "create", "locks", "--mode", "strong")
	run(first, "put", "locks/key", "value")
	run(first, "put", "config/key", "value", "--durable")
	run(first, "wait", "--safe-to-stop")

	for _, a := range c.Agents {
		a.Kill()
	}
	must(t, c.Start(ctx))
	must(t, c.AwaitReady(ctx, "config"))
	for _, a := range c.Agents {
		expect(a, "after a crash")
	}

	backup := filepath.Join(c.Dir, "backup")
	run(first, "backup", backup)
	run(first, "backup", backup) // replaces the file
	for _, key := range keys {
		run(first, "del", key)
	}
	file, err := os.Open(backup)
	must(t, err)
	defer file.Close()
	restore := exec.CommandContext(ctx, binary, "restore", "-", "--wins", "backup", "--addr", first.Addr())
	restore.Stdin = file
	_, err = agents.Output(restore)
	must(t, err)
	expect(first, "after a restore")

	// Each system has its own code for a port that is in use.
	_, err = agents.Output(exec.CommandContext(ctx, binary, "agent", "--name", "late", "--data-dir", t.TempDir(), "--bind", "127.0.0.1:0", "--http", first.API))
	if err == nil || !strings.Contains(err.Error(), "--http") {
		t.Errorf("an agent with the address of another: %v, want advice to change --http", err)
	}
}

// TestUnitsOnWindows runs the unit tests of what Windows does differently: error codes, and replacing or removing open
// files. Most other tests cannot clean up, because Wine 8 lacks the system call behind os.RemoveAll.
func TestUnitsOnWindows(t *testing.T) {
	startWine(t)
	t.Setenv("GOOS", "windows")
	for pkg, name := range map[string]string{
		"consensus/logstore":    "TestLargeEntries",
		"internal/base/durable": "TestCreateUnlinkedLeavesNothing",
		"internal/base/oserr":   "TestIsMatchesRealSocketErrors",
	} {
		out, err := exec.CommandContext(t.Context(), "go", "test", "-v", "-count=1", "-exec=wine", "-run=^"+name+"$", "../../"+pkg).CombinedOutput()
		if err != nil || !strings.Contains(string(out), "--- PASS: "+name) {
			t.Errorf("%s: %v\n%s", pkg, err, out)
		}
	}
}
