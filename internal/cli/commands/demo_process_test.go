//go:build integration

package commands

import (
	"debug/elf"
	"encoding/json"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// Without a terminal, the demo process runs the tour, and reports every step as passed.
func TestDemoTour(t *testing.T) {
	t.Parallel()
	r := finish(t, program(t, "demo", "--nodes", "3", "-o", "json"))
	if r.code != 0 {
		t.Fatalf("code %d\n%s%s", r.code, r.stdout, r.stderr)
	}
	steps := 0
	for line := range strings.Lines(r.stdout) {
		var s jsonStep
		if err := json.Unmarshal([]byte(line), &s); err != nil || !s.OK || s.Detail == "" {
			t.Errorf("step %q: %v", line, err)
		}
		steps++
	}
	if steps != 9 {
		t.Errorf("%d steps, want 9", steps)
	}
}

// TestMakeDemo runs the README's first command. With five nodes, the tour ends by killing the servers, and
// changing the configuration without them.
func TestMakeDemo(t *testing.T) {
	t.Parallel()
	line, _, _ := strings.Cut(manual.Blocks(t, "../../../README.md", "")[0], "\n")
	cmd := exec.CommandContext(t.Context(), "sh", "-c", line)
	cmd.Dir = "../../.."
	out, err := agents.Output(cmd)
	if err != nil || !strings.Contains(out, "kill every server") || !strings.Contains(out, "a change of configuration") ||
		!strings.Contains(out, "every check held") {
		t.Errorf("%s: %v\n%s", line, err, out)
	}
	if runtime.GOOS != "linux" {
		return
	}
	binary, err := elf.Open("../../../bin/meshkv")
	if err != nil {
		t.Fatal(err)
	}
	defer binary.Close()
	if libraries, err := binary.ImportedLibraries(); err != nil || len(libraries) > 0 {
		t.Errorf("the binary needs the libraries %q (%v), want a static one", libraries, err)
	}
}
