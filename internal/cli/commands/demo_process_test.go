//go:build integration

package commands

import (
	"encoding/json"
	"os/exec"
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

// TestMakeDemo runs the README's first command. With five nodes, the tour ends by killing the servers.
func TestMakeDemo(t *testing.T) {
	t.Parallel()
	line, _, _ := strings.Cut(manual.Blocks(t, "../../../README.md", "")[0], "\n")
	cmd := exec.CommandContext(t.Context(), "sh", "-c", line)
	cmd.Dir = "../../.."
	out, err := agents.Output(cmd)
	if err != nil || !strings.Contains(out, "kill every server") || !strings.Contains(out, "every check held") {
		t.Errorf("%s: %v\n%s", line, err, out)
	}
}
