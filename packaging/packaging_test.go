//go:build linux && integration

// Package packaging_test installs meshkv the ways that users do. The tests recompile the product from scratch, outside this
// directory or with release flags, so they belong to the campaign.
package packaging_test

import (
	"errors"
	"os/exec"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// TestModule installs the binary and embeds the library from a module proxy that serves the current commit.
func TestModule(t *testing.T) { runScript(t, "./module.sh") }

// TestValkeyrieModule installs the valkeyrie store without naming the main module.
func TestValkeyrieModule(t *testing.T) { runScript(t, "./module.sh", "valkeyrie") }

// TestDebianPackage builds the Debian package with goreleaser, then installs, upgrades and removes it.
func TestDebianPackage(t *testing.T) { runScript(t, "./test.sh") }

// runScript runs a test script. Exit code 77 means that this machine cannot run it, and the output says why.
func runScript(t *testing.T, script string, args ...string) {
	tier.RequireLong(t)
	out, err := exec.CommandContext(t.Context(), script, args...).CombinedOutput()
	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit) && exit.ExitCode() == 77:
		t.Skipf("%s", out)
	case err != nil:
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	t.Logf("%s", out)
}
