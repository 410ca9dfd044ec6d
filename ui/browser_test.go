//go:build linux && integration

package ui

import (
	"os/exec"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// TestBrowser type-checks the web UI and drives it in headless Chromium against real agents.
func TestBrowser(t *testing.T) {
	for _, program := range []string{"node", "npm", "chromium", "node_modules/.bin/tsc"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("SKIPPED, NOT TESTED: %s is missing; .ci/tools installs it", program)
		}
	}
	binary, err := agents.Binary(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "test/run", binary)
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}
