//go:build linux && integration

package systemd

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A minimal Red Hat system has no useradd, without which the installation script fails.
func TestRPMRequiresUseradd(t *testing.T) {
	if _, err := exec.LookPath("rpm"); err != nil {
		t.Skip("SKIPPED: rpm is missing; .ci/tools installs it")
	}
	packages, _ := filepath.Glob(filepath.Join(shared, "dist", "*amd64.rpm"))
	if len(packages) != 1 {
		t.Fatalf("found the packages %q, want one", packages)
	}
	out, err := agents.Output(exec.CommandContext(t.Context(), "rpm", "--dbpath", t.TempDir(), "--query", "--requires", "--package", packages[0]))
	if err != nil || !strings.Contains(out, "/usr/sbin/useradd") {
		t.Errorf("the package requires %q, %v", out, err)
	}
}
