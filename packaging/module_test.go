//go:build linux && integration

// Package packaging_test installs the Go modules as users do.
package packaging_test

import (
	"os/exec"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// TestModule installs the binary and embeds the library from a module proxy that serves the current commit.
func TestModule(t *testing.T) { installModule(t, "meshkv") }

// TestValkeyrieModule installs the valkeyrie store without naming the main module.
func TestValkeyrieModule(t *testing.T) { installModule(t, "valkeyrie") }

// installModule recompiles the product outside this directory, so it belongs to the campaign.
func installModule(t *testing.T, name string) {
	tier.RequireLong(t)
	out, err := exec.CommandContext(t.Context(), "./module.sh", name).CombinedOutput()
	if err != nil {
		t.Fatalf("module.sh: %v\n%s", err, out)
	}
	t.Logf("%s", out)
}
