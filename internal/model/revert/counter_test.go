package revert

import (
	"fmt"
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
)

// Replicas of all versions must derive the same ID.
func TestIDOfCorrectionIsFrozen(t *testing.T) {
	if got, want := correctionOf(crdt.Dot{Inc: 1, Seq: 2}), (crdt.Dot{Inc: math.MaxUint64, Seq: 0xf4b5c85bcc646aec}); got != want {
		t.Errorf("got %#x, want %#x", got.Seq, want.Seq)
	}
}

// Both sides of a partition undo the same mistakes, and each side also has mistakes of its own. The
// rounds build on each other, so later ones meet earlier corrections.
func TestCorrectionAppliesOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		sides := []*replica{newReplica(t, 1), newReplica(t, 2)}
		culprit := newReplica(t, 3)
		all := append(sides[:2:2], culprit)
		heal := func(choice Choice) {
			nowMs := max(all[0].nowMs, all[1].nowMs, all[2].nowMs)
			for _, r := range all {
				r.nowMs = nowMs
				for _, from := range all {
					r.receive(choice, from)
				}
			}
		}
		addTo := rapid.SampledFrom([]func(int64) write{count, increment}).Draw(t, "type")
		amount := rapid.Int64Range(-5000, 5000)
		var want int64
		for range rapid.IntRange(1, 4).Draw(t, "rounds") {
			for _, r := range all {
				n := amount.Draw(t, "good")
				r.do(Unselected, addTo(n))
				want += n
				heal(Unselected)
			}
			for _, r := range all {
				r.steps = nil
			}
			for range rapid.IntRange(1, 3).Draw(t, "mistakes") {
				culprit.do(Selected, rapid.SampledFrom([]write{addTo(amount.Draw(t, "bad")), del, reset}).Draw(t, "mistake"))
			}
			heal(Selected)
			if rapid.Bool().Draw(t, "the culprit continues on one side") {
				culprit.do(Selected, addTo(1<<30)) // so large that it never restores the value by chance
				sides[0].receive(Selected, culprit)
			}
			for _, r := range sides {
				if rapid.Bool().Draw(t, "a mistake of its own") {
					r.do(Selected, addTo(1<<40))
				}
				p := r.undo()
				if r.String() != fmt.Sprint("counter ", want) {
					t.Fatalf("before the partition heals: got %s, skipped for %q; want %d", r, p.Skipped, want)
				}
			}
			heal(Unselected)
			for _, r := range all {
				if r.String() != fmt.Sprint("counter ", want) {
					t.Fatalf("got %s, want %d", r, want)
				}
			}
		}
	})
}

// A correction that corrected earlier corrections by new ones would double their totals each time.
func TestRepeatedRollbacksKeepCounterSmall(t *testing.T) {
	r := newReplica(t, 1)
	r.do(Unselected, count(100))
	r.steps = nil
	for range 100 {
		r.do(Selected, count(1<<40))
		for i := range r.steps {
			r.steps[i].Choice = Selected
		}
		r.undo()
	}
	if cells := r.Cells().ByKey(key); r.String() != "counter 100" || len(cells) != 2 {
		t.Errorf("got %s in %d cells", r, len(cells))
	}
}

func TestCorrectionOverflows(t *testing.T) {
	r := newReplica(t, 1)
	r.do(Unselected, count(1))
	r.do(Selected, count(math.MaxInt64-1), count(-math.MaxInt64), count(math.MaxInt64-5))
	before := r.String()
	if p := r.undo(); p.Skipped == "" || r.String() != before {
		t.Errorf("got %s from %s, skipped for %q", r, before, p.Skipped)
	}
}
