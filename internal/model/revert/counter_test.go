package revert

import (
	"fmt"
	"math"
	"slices"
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

// Each side of a partition reverts its own choice of one writer's adds, and may revert its last undo
// again. After the heal, the counter lacks exactly the adds that some side has left reverted.
func TestSidesRevertDifferentAdds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		addTo := rapid.SampledFrom([]func(int64) write{count, increment}).Draw(t, "type")
		writer, sides := newReplica(t, 9), []*replica{newReplica(t, 1), newReplica(t, 2), newReplica(t, 3)}
		writer.do(Unselected, addTo(1))
		for _, r := range sides {
			r.receive(Unselected, writer)
			r.merge = true
		}
		amounts := make([]int64, rapid.IntRange(1, 8).Draw(t, "adds"))
		received := make([]int, len(sides))
		for i := range received {
			received[i] = rapid.IntRange(0, len(amounts)).Draw(t, "received")
		}
		selected := make([][]int, len(sides))
		for i := range amounts {
			amounts[i] = int64(4) << (2 * i) * rapid.SampledFrom([]int64{1, -1}).Draw(t, "sign") // no two sums are equal
			writer.do(Unselected, addTo(amounts[i]))
			for side, r := range sides {
				switch {
				case i >= received[side]:
				case rapid.Bool().Draw(t, "selected"):
					r.receive(Selected, writer)
					selected[side] = append(selected[side], i)
				default:
					r.receive(Unselected, writer)
				}
			}
		}
		repairs := make([]int, len(amounts)) // the most that one side has made of each add
		for side, r := range sides {
			r.nowMs = 2000
			times := rapid.IntRange(1, 3).Draw(t, "undos")
			for range times {
				older := len(r.steps)
				r.undo()
				r.steps = r.steps[:len(r.steps)-older]
				for i := range r.steps {
					r.steps[i].Choice = Selected
				}
			}
			for _, i := range selected[side] {
				repairs[i] = max(repairs[i], times)
			}
		}
		want := int64(1)
		for i, n := range amounts {
			if repairs[i]%2 == 0 {
				want += n
			}
		}
		for _, r := range sides {
			for _, from := range append(sides[:3:3], writer) {
				r.receive(Unselected, from)
			}
			if r.String() != fmt.Sprint("counter ", want) {
				t.Fatalf("got %s, want %d", r, want)
			}
		}
	})
}

// A merge of many separate adds is right by itself, and on both sides, although it cannot mark them all.
func TestMergeOfManySeparateAdds(t *testing.T) {
	r, other := newReplica(t, 1), newReplica(t, 2)
	for range 300 {
		r.do(Selected, count(1000))
		r.do(Unselected, count(1))
	}
	other.receive(Unselected, r)
	other.steps, other.nowMs = slices.Clone(r.steps), r.nowMs
	r.merge, other.merge = true, true
	other.undo()
	r.undo()
	r.receive(Unselected, other)
	if r.String() != "counter 300" {
		t.Errorf("got %s", r)
	}
}

// undoLast reverts the newest changes of r.
func (r *replica) undoLast(changes int) {
	r.steps = r.steps[:changes]
	for i := range r.steps {
		r.steps[i].Choice = Selected
	}
	r.undo()
}

func TestCorrectionFromBeforeResetCountsOnce(t *testing.T) {
	writer, a, b := newReplica(t, 1), newReplica(t, 2), newReplica(t, 3)
	writer.do(Unselected, count(100), count(10))
	writer.undoLast(1)
	a.receive(Unselected, writer)
	b.receive(Unselected, writer)
	a.do(Unselected, reset)
	writer.do(Unselected, count(7))
	for _, r := range []*replica{a, b} {
		r.receive(Unselected, writer)
		r.undoLast(1)
	}
	a.receive(Unselected, b)
	if a.String() != "counter 0" {
		t.Errorf("got %s", a)
	}
}

func TestUndoOfMergeThatPassedUndo(t *testing.T) {
	writer, other := newReplica(t, 1), newReplica(t, 2)
	writer.do(Unselected, count(100))
	writer.do(Selected, count(20))
	earlier := writer.steps
	writer.do(Unselected, count(5))
	writer.undoLast(1)
	writer.steps[1].Choice = Unselected
	writer.steps, writer.merge = append(writer.steps, earlier...), true
	other.receive(Unselected, writer)
	writer.undo()
	other.receive(Unselected, writer)
	other.undoLast(1)
	writer.do(Unselected, count(3))
	writer.undoLast(1)
	writer.receive(Unselected, other)
	if writer.String() != "counter 120" {
		t.Errorf("got %s", writer)
	}
}
