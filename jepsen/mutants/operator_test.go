//go:build linux && integration

package mutants_test

import (
	"regexp"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/jepsen/mutants"
)

// TestOperatorCatchesMutants verifies that the random operator passes the seed or plan that each patch
// in operator/ names on the unmodified product, and reports a violation with the patch:
//
//	go test -tags integration -timeout 1h ./jepsen/mutants -run TestOperatorCatchesMutants -v -mutant all
func TestOperatorCatchesMutants(t *testing.T) {
	if *mutant == "" {
		t.Skip("rebuilds meshkv for each patch; select one with -mutant")
	}
	all, err := mutants.Checks("operator")
	if err != nil {
		t.Fatal(err)
	}
	all = slices.DeleteFunc(all, func(c mutants.Check) bool { return *mutant != "all" && *mutant != c.Name })
	if len(all) == 0 {
		t.Fatalf("there is no patch %q in operator/", *mutant)
	}
	run := func(t *testing.T, c mutants.Check, buildFlags ...string) string {
		flags := append(buildFlags, "-operator.seeds", c.Seed, "-operator.plan", c.Plan, "-operator.shrink", "0")
		return goTest(t, c.Package, []string{c.Test}, flags...)
	}
	violation := regexp.MustCompile(`VIOLATION (.*)`)
	for _, c := range all {
		t.Run(c.Name, func(t *testing.T) {
			if out := run(t, c); !hasResult(out, "PASS", c.Test) {
				t.Fatalf("MISSED %s: the plan does not pass on the unmodified product:\n%s", c.Name, out)
			}
			patched, err := mutants.BuildOverlay(t.Context(), c.File, t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			out := run(t, c, "-overlay", patched)
			found := violation.FindStringSubmatch(out)
			if found == nil || !hasResult(out, "FAIL", c.Test) {
				t.Fatalf("MISSED %s: %s\n%s", c.Name, c.What, out)
			}
			t.Logf("CAUGHT %s: %s", c.Name, found[1])
		})
	}
}
