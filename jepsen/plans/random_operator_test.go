package plans

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var (
	operatorSeeds  = flag.String("operator.seeds", "", "seed, or range FIRST-LAST of seeds, for TestRandomOperator or TestFaultPlans")
	operatorSteps  = flag.Int("operator.steps", 30, "steps for each seed of -operator.seeds")
	operatorPlan   = flag.String("operator.plan", "", "plan that TestRandomOperator or TestFaultPlans runs instead of seeds, as printed by a failure")
	operatorTrace  = flag.Bool("operator.trace", false, "with -v, print the operator's actions in passing runs too")
	operatorShrink = flag.Int("operator.shrink", 60, "most runs to spend on shrinking a failing plan")
)

func TestRandomOperator(t *testing.T) {
	t.Parallel()
	if *operatorPlan != "" {
		checkPlan(t, parsePlan(t, *operatorPlan), runPlan)
		return
	}
	first, last, steps := uint64(1), tier.Short[uint64](2, 4), 4
	switch {
	case *operatorSeeds != "":
		steps = *operatorSteps
		first, last = parseSeeds(t)
	case tier.Long():
		first = tier.Seed(t)
		last, steps = first+99, *operatorSteps
	}
	parent := t
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			t.Parallel()
			if parent.Failed() && flag.Lookup("test.failfast").Value.String() == "true" {
				t.Skip("another seed has failed") // -failfast alone does not stop parallel subtests
			}
			checkPlan(t, operator.Generate(seed, steps), runPlan)
		})
	}
}

// parseSeeds returns the range of -operator.seeds.
func parseSeeds(t *testing.T) (first, last uint64) {
	n, _ := fmt.Sscanf(*operatorSeeds, "%d-%d", &first, &last)
	if n == 1 {
		last = first
	}
	if n == 0 || last < first {
		t.Fatalf("-operator.seeds %q: want a number or FIRST-LAST", *operatorSeeds)
	}
	return first, last
}

func parsePlan(t *testing.T, text string) operator.Plan {
	t.Helper()
	plan, err := operator.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return plan
}

// checkPlan runs a plan. If it violates a rule, checkPlan shrinks it and fails the test.
func checkPlan(t *testing.T, plan operator.Plan, runPlan func(*testing.T, operator.Plan) *operatorRun) {
	run := runPlan(t, plan)
	if run.violation == nil {
		if *operatorTrace {
			t.Log(run.timeline.String())
		}
		writes, grants := run.oracle.Counts()
		t.Logf("%v of virtual time, %d writes, %d lock grants; skipped or refused: %v", run.elapsed.Round(time.Second), writes, grants, run.skipped)
		return
	}
	t.Errorf("%v\nplan: %v", run.violation, run.plan)
	// Goroutine scheduling differs between runs, so the shrinker can miss a smaller
	// plan. It never reports one that it has not seen fail.
	operator.Minimize(run.plan, *operatorShrink, func(candidate operator.Plan) bool {
		again := runPlan(t, candidate)
		if again.violation == nil || again.violation.Rule != run.violation.Rule {
			return false
		}
		run = again
		return true
	})
	test := "TestFaultPlans"
	if strings.HasPrefix(t.Name(), "TestRandomOperator") {
		test = "TestRandomOperator"
	}
	t.Logf("shrunk to %d steps: %v\n%s\nlogs of all nodes: %s\nrerun with: go test ./jepsen/plans -run '%s$' -operator.plan '%v'",
		len(run.plan.Steps), run.violation, lastLines(run.timeline.String(), 40), saveLog(t, run.log.String()), test, run.plan)
}

// runPlan executes a plan until its end or its first violation.
func runPlan(t *testing.T, plan operator.Plan) (r *operatorRun) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		r = newOperatorRun(t, c, plan)
		r.execute(r.operate)
	})
	return r
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// saveLog writes a file that outlives the test, and returns its path.
func saveLog(t *testing.T, text string) string {
	f, err := os.CreateTemp("", "meshkv-operator-*.log")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteString(text); err != nil {
		t.Fatal(err)
	}
	return f.Name()
}
