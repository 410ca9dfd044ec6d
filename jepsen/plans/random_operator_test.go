package plans

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var (
	operatorSeeds  = flag.String("operator.seeds", "", "seed, or range FIRST-LAST of seeds, for TestRandomOperator, TestFaultPlans or TestPodPlans; the first seed for a search")
	operatorSteps  = flag.Int("operator.steps", 30, "steps for each seed of -operator.seeds")
	operatorPlan   = flag.String("operator.plan", "", "plan that TestRandomOperator, TestFaultPlans or TestPodPlans runs instead of seeds, as printed by a failure")
	operatorTrace  = flag.Bool("operator.trace", false, "with -v, print the operator's actions in passing runs too")
	operatorShrink = flag.Int("operator.shrink", 60, "most runs to spend on shrinking a failing plan")
	searchTime     = flag.Duration("operator.search", 0, "how long TestSearch or TestPodSearch runs")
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

// firstSearchSeed returns the seed at which a search starts. It skips the test unless a search was requested.
func firstSearchSeed(t *testing.T) uint64 {
	if *searchTime == 0 {
		t.Skip("needs -operator.search")
	}
	if *operatorSeeds == "" {
		return tier.Seed(t)
	}
	first, _ := parseSeeds(t)
	return first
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
	reportRun(t, runPlan(t, plan), runPlan)
}

// shrinkRepeats is how often a plan must pass before the shrinker rejects it, if the failure does not always recur.
const shrinkRepeats = 3

// reportRun is like checkPlan, for a plan that has run.
func reportRun(t *testing.T, run *operatorRun, runPlan func(*testing.T, operator.Plan) *operatorRun) {
	if run.violation == nil {
		if *operatorTrace {
			t.Log(run.timeline.String())
		}
		writes, grants := run.counts()
		t.Logf("%v of virtual time, %d writes, %d lock grants; skipped or refused: %v", run.elapsed.Round(time.Second), writes, grants, run.skipped)
		return
	}
	history := saveHistory(t, run)
	t.Errorf("%v\nplan: %v\nhistory: %s", run.violation, run.plan, history)
	// Goroutine scheduling differs between runs, so the shrinker can miss a smaller
	// plan. It never reports one that it has not seen fail.
	budget, repeats := *operatorShrink, 1
	fails := func(candidate operator.Plan) bool {
		for range min(repeats, budget) {
			budget--
			again := runPlan(t, candidate)
			if again.violation == nil {
				continue
			}
			saved := saveHistory(t, again)
			if again.violation.Rule == run.violation.Rule {
				run, history = again, saved
				return true
			}
			t.Logf("another failure: %v\nplan: %v\nhistory: %s", again.violation, again.plan, saved)
		}
		return false
	}
	for i := 0; i < shrinkRepeats && repeats == 1 && budget > 0; i++ {
		if !fails(run.plan) {
			t.Log("the failure does not always recur, but it is still a bug")
			repeats = shrinkRepeats
		}
	}
	operator.Minimize(run.plan, budget, fails)
	test := "TestFaultPlans"
	if strings.HasPrefix(t.Name(), "TestRandomOperator") {
		test = "TestRandomOperator"
	} else if run.plan.Expect > 0 {
		test = "TestPodPlans"
	}
	t.Logf("shrunk to %d steps: %v\n%s\nhistory: %s\nrerun with: go test ./jepsen/plans -run '%s$' -operator.plan '%v'",
		len(run.plan.Steps), run.violation, lastLines(run.timeline.String(), 40), history, test, run.plan)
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

// saveHistory writes a run's plan, its log and its workloads' histories to a directory that outlives the test.
func saveHistory(t *testing.T, run *operatorRun) string {
	dir, err := os.MkdirTemp("", "meshkv-plan-")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "log"), fmt.Appendf(nil, "%v\n%s", run.plan, &run.log), 0o644)
	}
	for _, path := range run.histories {
		err = errors.Join(err, os.Rename(path, filepath.Join(dir, filepath.Base(path))))
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
