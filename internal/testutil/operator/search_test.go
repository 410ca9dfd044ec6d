package operator

import (
	"reflect"
	"slices"
	"testing"
)

var testSearch = Search{
	Workloads: []string{"keys", "sets", "files", "dns", "cas", "ttl", "bank", "lock", "watch", "pools"},
	Faults:    testKinds,
	Subjects: func(p Procedure) []string {
		switch {
		case p == Push:
			return []string{"files"}
		case slices.Contains([]Procedure{Mistake, Undo, Rollback, RollbackFile, RestoreKeys, Import, Remove, Erase, Rejoin}, p):
			return []string{"keys", "sets", "files"}
		}
		return nil
	},
	Excludes:  func(p Pair) bool { return p == Pair{"cas", "restore"} || p == Pair{"ttl", "fault/cut"} },
	Exclusive: []string{"sets", "bank"},
}

// pairsOf returns the pairs that a plan covers if no step is skipped.
func pairsOf(p Plan) (pairs []Pair) {
	for _, step := range p.Steps {
		for _, w := range p.Workloads {
			pairs = append(pairs, Pair{w, step.Name()})
		}
	}
	return pairs
}

func TestSearchGeneratesValidPlans(t *testing.T) {
	for seed := range uint64(300) {
		p := testSearch.Generate(seed, nil)
		if got := parse(t, p.String()); !reflect.DeepEqual(got, testSearch.Generate(seed, nil)) {
			t.Fatalf("seed %d: %q does not round-trip, or is not reproducible", seed, p)
		}
		if slices.ContainsFunc(pairsOf(p), testSearch.Excludes) || count(testSearch.Exclusive, p.Workloads) > 1 {
			t.Errorf("seed %d: %q has an excluded combination", seed, p)
		}
		for _, step := range p.Steps {
			spec, subjects := specOf(step.Procedure), testSearch.Subjects(step.Procedure)
			if spec.hasKind && step.Procedure != Fault {
				subjects = []string{step.Kind}
			}
			if p.Servers < spec.minServers || spec.securedOnly && !p.Secured || subjects != nil && count(subjects, p.Workloads) == 0 {
				t.Errorf("seed %d: %q lacks what %v needs", seed, p, step)
			}
		}
	}
}

func TestSearchPrefersPairThatHasNotRun(t *testing.T) {
	for _, missing := range []Pair{{"bank", "fault/ring"}, {"dns", "salvage"}, {"sets", "undo"}} {
		covered := make(Coverage)
		for _, p := range testSearch.Pairs() {
			covered[p] = 1
		}
		delete(covered, missing)
		if p := testSearch.Generate(1, covered); !slices.Contains(pairsOf(p), missing) {
			t.Errorf("%q lacks the only pair that has not run, %v", p, missing)
		}
	}
}

func TestSearchCoversAllPairs(t *testing.T) {
	covered := make(Coverage)
	for seed := range uint64(60) {
		for _, p := range pairsOf(testSearch.Generate(seed, covered)) {
			covered[p]++
		}
	}
	pairs := testSearch.Pairs()
	if want := len(testSearch.Workloads)*(len(procedures)-1+len(testKinds)) - 2; len(pairs) != want {
		t.Errorf("got %d pairs, want %d", len(pairs), want)
	}
	if slices.ContainsFunc(pairs, func(p Pair) bool { return covered[p] == 0 }) {
		t.Error(covered.Report(pairs))
	}
}
