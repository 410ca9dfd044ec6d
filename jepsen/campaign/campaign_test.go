//go:build linux && integration

package campaign

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

// needLab skips the test unless nodes can run in network namespaces.
func needLab(t *testing.T) {
	t.Helper()
	if err := lab.Probe(); errors.Is(err, netlab.ErrUnsupported) {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	} else if err != nil {
		t.Fatal(err)
	}
}

// runThreeNodes executes a run of three nodes.
func runThreeNodes(t *testing.T, o Options) *Result {
	t.Helper()
	needLab(t)
	o.Seed, o.Nodes, o.Clients, o.Pace, o.Dir = tier.Seed(t), 3, 2, 10*time.Millisecond, t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	var progress strings.Builder
	r, err := Run(ctx, o, &progress)
	t.Log(progress.String())
	if err != nil {
		t.Fatalf("%v\nagain: %s", err, o.Command())
	}
	t.Log(r.Counts, r.Verdict.Notes)
	return r
}

// An end-to-end run with real nodes, proven faults and clients passes.
func TestRun(t *testing.T) {
	needLab(t)
	shared := Options{Workload: "register", Faults: []string{"cut", "kill"}, Time: 6 * time.Second, Nodes: 3, Clients: 2}
	if err := shared.Build(t.Context(), t.TempDir()); err != nil {
		t.Fatal(err)
	}
	for _, secured := range []bool{false, true} {
		t.Run(fmt.Sprintf("secured=%v", secured), func(t *testing.T) {
			t.Parallel()
			o := shared
			o.Secured = secured
			r := runThreeNodes(t, o)
			if r.Verdict.Answer() != check.Pass || len(r.Faults) == 0 {
				t.Errorf("%d faults: %v %v\nagain: %s", len(r.Faults), r.Verdict.Anomalies, r.Verdict.Undecided, r.Options.Command())
			}
		})
	}
}

// An end-to-end run detects a known bug.
func TestRunFindsMutant(t *testing.T) {
	tier.RequireLong(t) // the mutant recompiles most of the product
	m, err := mutants.Read("../mutants/last-write-wins.patch")
	if err != nil {
		t.Fatal(err)
	}
	r := runThreeNodes(t, Options{Workload: m.Workload, Faults: m.Faults, Time: m.FoundIn, Mutant: m.File})
	if r.Verdict.Answer() != check.Fail {
		t.Fatalf("mutant %s was not detected: %v\nagain: %s", m.Name, r.Verdict.Answer(), r.Options.Command())
	}
	t.Log(len(r.Verdict.Anomalies), "anomalies, starting with:", r.Verdict.Anomalies[0])
}
