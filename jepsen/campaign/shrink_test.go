//go:build linux

package campaign

import (
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/jepsen/history"
)

// The simulated run fails if it has certain faults, time for them, and enough nodes and
// clients. Shrink finds the smallest such run, and returns only a run that it has seen
// fail.
func TestShrink(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		kinds := []string{"kill", "cut", "pause", "split"}
		var made []history.Fault
		for i := range rapid.IntRange(1, 9).Draw(t, "faults") {
			at := time.Duration(3*i+1) * time.Second
			made = append(made, history.Fault{Kind: kinds[i%len(kinds)], Number: i + 1, Begin: at, End: at + 2*time.Second, Duration: 2 * time.Second})
		}
		needed := slices.DeleteFunc(slices.Clone(made), func(history.Fault) bool { return rapid.IntRange(0, 2).Draw(t, "needed") > 0 })
		nodes, clients := rapid.IntRange(1, 5).Draw(t, "nodes"), rapid.IntRange(1, 4).Draw(t, "clients")
		whole := Options{Workload: "set", Faults: kinds, Time: 40 * time.Second, Nodes: 5, Clients: 4}
		runs := 0
		var failed []string
		try := func(o Options) (bool, []history.Fault, error) {
			if runs++; runs > 200 {
				t.Fatal("the search does not terminate")
			}
			var faults []history.Fault
			for _, f := range made {
				exactly := slices.ContainsFunc(o.Exact, func(e Exact) bool { return e == ExactOf(f) })
				if exactly || len(o.Exact) == 0 && slices.Contains(o.Faults, f.Kind) {
					faults = append(faults, f)
				}
			}
			fails := o.Nodes >= nodes && o.Clients >= clients
			for _, f := range needed {
				fails = fails && slices.Contains(faults, f) && o.Time >= f.End
			}
			if fails {
				failed = append(failed, o.Command())
			}
			return fails, faults, nil
		}
		k := SavedRun{Options: whole, Faults: made}
		got, err := k.Shrink(try, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		var want Exacts
		for _, f := range needed {
			want = append(want, ExactOf(f))
		}
		if !slices.Equal(got.Exact, want) || got.Nodes != nodes || got.Clients < clients || got.Clients >= 2*clients && clients > 1 || got.Time > 2*time.Second+max(2*time.Second, slices.MaxFunc(append(needed, history.Fault{}), func(a, b history.Fault) int { return int(a.End - b.End) }).End) {
			t.Fatalf("got %s; want %d nodes, %d clients and the faults %s", got.Command(), nodes, clients, want)
		}
		if got.Command() != k.Options.Command() && !slices.Contains(failed, got.Command()) {
			t.Fatalf("%s was never seen to fail", got.Command())
		}
	})
}

// An error aborts the search, and Shrink returns the best run so far.
func TestShrinkStopsOnError(t *testing.T) {
	over := errors.New("over")
	runs := 0
	k := SavedRun{Options: Options{Workload: "set", Faults: []string{"kill", "cut"}, Nodes: 5, Clients: 1, Time: 10 * time.Second}}
	got, err := k.Shrink(func(Options) (bool, []history.Fault, error) {
		runs++
		if runs == 2 {
			return false, nil, over
		}
		return true, nil, nil
	}, io.Discard)
	if !errors.Is(err, over) || runs != 2 || len(got.Faults) != 0 || got.Time != 10*time.Second {
		t.Errorf("after %d runs: %v, %s", runs, err, got.Command())
	}
}
