//go:build linux && integration

package mutants_test

import (
	"flag"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

var mutant = flag.String("mutant", "", `name of the patch in checks/, liveness/ or operator/ to apply, or "all"`)

// TestChecksAreNeeded verifies that the test named by each patch in checks/ and liveness/ passes on the
// unmodified product and fails with the patch:
//
//	go test -tags integration -timeout 1h ./jepsen/mutants -run TestChecksAreNeeded -v -mutant all
func TestChecksAreNeeded(t *testing.T) {
	if *mutant == "" {
		t.Skip("rebuilds meshkv for each check; select one with -mutant")
	}
	checks := slices.DeleteFunc(listedChecks(t), func(c mutants.Check) bool { return *mutant != "all" && *mutant != c.Name })
	if len(checks) == 0 {
		t.Fatalf("unknown check %q", *mutant)
	}

	// The control: a test that is skipped, missing or already failing proves nothing about a mutant.
	tests, control := make(map[string][]string), make(map[string]string) // test names and their unpatched output, by package
	for _, c := range checks {
		tests[c.Package] = append(tests[c.Package], c.Test)
	}
	for _, pkg := range slices.Sorted(maps.Keys(tests)) {
		control[pkg] = goTest(t, pkg, tests[pkg])
	}

	for _, c := range checks {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			if !hasResult(control[c.Package], "PASS", c.Test) {
				t.Fatalf("MISSED %s: %s does not run and pass on the unmodified product:\n%s", c.Name, c.Test, control[c.Package])
			}
			patched, err := mutants.BuildOverlay(t.Context(), c.File, t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			if out := goTest(t, c.Package, []string{c.Test}, "-failfast", "-overlay", patched); !hasResult(out, "FAIL", c.Test) {
				t.Fatalf("MISSED %s: %s\n%s does not fail:\n%s", c.Name, c.What, c.Test, out)
			}
			t.Logf("CAUGHT %s by %s %s", c.Name, c.Package, c.Test)
		})
	}
}

// goTest runs tests of a package and returns their verbose output, followed by the error of the go command, if any.
func goTest(t *testing.T, pkg string, tests []string, flags ...string) string {
	args := []string{"test", "-trimpath", "-tags", "integration,grpcnotrace", "-vet=off", "-count=1", "-v", "-timeout", "3m", "-run", "^(" + strings.Join(tests, "|") + ")$"}
	cmd := exec.CommandContext(t.Context(), "go", append(append(args, pkg), flags...)...)
	cmd.Dir = filepath.Join("..", "..")
	cmd.Env = append(cmd.Environ(),
		"CGO_ENABLED=0",
		"RAPID_SEED=1",       // as in "make test"; with a new seed, a property test may miss the bug
		agents.BinaryEnv+"=", // a prebuilt binary would lack the patch
	)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return string(out) + err.Error()
	}
	return string(out)
}

// hasResult reports whether the output of "go test -v" shows the given result for a
// top-level test.
func hasResult(out, result, test string) bool {
	return regexp.MustCompile(`(?m)^--- ` + result + `: ` + test + ` `).MatchString(out)
}
