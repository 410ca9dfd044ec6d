//go:build linux

package campaign

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// checkPlan verifies that each workload is combined exactly once with each fault that
// it supports, and that every workload has a cell before any has a second.
func checkPlan(t interface{ Fatalf(string, ...any) }, workloads []workload.Workload, kinds []nemesis.Kind) {
	cells := Plan(workloads, kinds)
	count := map[string]int{}
	for i, c := range cells {
		w := workloads[slices.IndexFunc(workloads, func(w workload.Workload) bool { return w.Name == c.Workload })]
		if i < len(workloads) && c.Workload != workloads[i].Name || len(c.Faults) > maxKindsPerCell {
			t.Fatalf("cell %d (%s) is out of order or has too many faults", i, c)
		}
		alike := map[requirements]bool{}
		for _, f := range c.Faults {
			count[c.Workload+" "+f]++
			k := kinds[slices.IndexFunc(kinds, func(k nemesis.Kind) bool { return k.Name == f })]
			alike[requirementsOf(k)] = true
			if k.LosesData && w.Strong {
				t.Fatalf("%s combines a strong keyspace with data loss", c)
			}
		}
		if len(alike) > 1 {
			t.Fatalf("the faults of %s have different requirements", c)
		}
	}
	for _, w := range workloads {
		for _, k := range kinds {
			want := 1
			if w.Strong && k.LosesData {
				want = 0
			}
			if got := count[w.Name+" "+k.Name]; got != want {
				t.Fatalf("%s is combined with %s %d times, want %d", w.Name, k.Name, got, want)
			}
		}
	}
}

func TestPlanCoversEverything(t *testing.T) {
	checkPlan(t, workload.All(), nemesis.All())
	rapid.Check(t, func(t *rapid.T) {
		var workloads []workload.Workload
		for i := range rapid.IntRange(1, 12).Draw(t, "workloads") {
			workloads = append(workloads, workload.Workload{Name: fmt.Sprint("w", i), Strong: rapid.Bool().Draw(t, "strong")})
		}
		var kinds []nemesis.Kind
		for i := range rapid.IntRange(0, 30).Draw(t, "kinds") {
			kinds = append(kinds, nemesis.Kind{Name: fmt.Sprint("k", i), LosesData: rapid.Bool().Draw(t, "disks"), Clocks: rapid.Bool().Draw(t, "clocks")})
		}
		checkPlan(t, workloads, kinds)
	})
}

// A later invocation of a suite continues with the cells that were tried least.
func TestSummaryIsResumed(t *testing.T) {
	s := Suite{Options: Options{Dir: t.TempDir()}, Cells: []Cell{{"a", []string{"kill"}}, {"b", nil}, {"c", nil}}}
	if all, err := s.ReadSummary(); err != nil || len(all) > 0 {
		t.Fatalf("ReadSummary = %v, %v; want no entries", all, err)
	}
	for _, i := range []int{0, 1, 0} {
		if err := s.appendEntry(Entry{Cell: s.Cells[i], Operations: 5}); err != nil {
			t.Fatal(err)
		}
	}
	all, err := s.ReadSummary()
	if err != nil || len(all) != 3 || all[2].Operations != 5 {
		t.Fatalf("%v, %v", all, err)
	}
	got := ""
	for _, c := range leastTried(s.Cells, all) {
		got += c.Workload
	}
	if got != "cba" {
		t.Errorf("the next invocation tries %s, want cba", got)
	}
}
