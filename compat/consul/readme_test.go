//go:build integration

package consul

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// TestReadmeOutage runs the benchmarks' command that draws the README's picture, and checks the README's claim.
func TestReadmeOutage(t *testing.T) {
	needsLong(t)
	suite.Needs(t, "consul")
	const picture = "outage.svg"
	blocks := manual.Blocks(t, "../../docs/benchmarks.md", "Service discovery and Consul")
	i := slices.IndexFunc(blocks, func(block string) bool { return strings.Contains(block, picture) })
	if i < 0 {
		t.Fatalf("docs/benchmarks.md has no command that draws %s", picture)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", blocks[i])
	cmd.Dir = "../.."
	t.Cleanup(func() { os.Remove(picture) })
	out, err := agents.Output(cmd)
	check(t, err)
	if !regexp.MustCompile(`(?m)^meshkv +\d+ +\d+ +0\nConsul \S+ +0 `).MatchString(out) {
		t.Errorf("want no failed query for meshkv, and no correct answer from Consul:\n%s", out)
	}
	if !strings.HasPrefix(manual.Read(t, picture), "<svg") {
		t.Errorf("%s is not a picture", picture)
	}
}
