//go:build linux

package plans

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/operator"
)

var coverageFile = flag.String("operator.coverage", "", "file with the pairs that have run, which TestSearch reads and extends")

var focusOnFiles = flag.Bool("operator.files", false, "make TestSearch push files after every step")

func newSearch() operator.Search {
	return operator.Search{
		Workloads: slices.Concat(allFeatures, virtualWorkloads()),
		Faults:    slices.Concat(faultKinds(), hostFaults, []string{operator.Starved, operator.StarvedAll}),
		Subjects:  subjectsOf,
		Excludes:  excludes,
		Exclusive: []string{"networks", "subnets"}, // both define the cluster's container network
	}
}

// TestSearch runs new plans of the whole product, and prints which pairs of a workload and a step have run.
func TestSearch(t *testing.T) {
	seed := firstSearchSeed(t)
	file, err := os.OpenFile(cmp.Or(*coverageFile, filepath.Join(t.TempDir(), "coverage")), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	search, covered := newSearch(), make(operator.Coverage)
	if *focusOnFiles {
		search.Focus, search.Probes = filesFeature, []operator.Procedure{operator.Push, operator.Push, operator.Reboot}
	}
	if err := covered.Read(file); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(*searchTime); time.Now().Before(end); seed++ {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			plan := search.Generate(seed, covered)
			t.Log(plan)
			run := runFaultPlan(t, plan)
			for pair := range run.pairs {
				covered[pair]++
			}
			if _, err := file.WriteString(run.pairs.String()); err != nil {
				t.Fatal(err)
			}
			reportRun(t, run, runFaultPlan)
		})
	}
	fmt.Println(covered.Report(search.Pairs())) // also without -v
}
