package revert

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// Both sides of a partition undo the same mistakes, and each side also has mistakes of its own. The
// rounds build on each other, so later ones meet earlier repairs.
func TestRepairAppliesOnce(t *testing.T) {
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

func TestRepairOverflows(t *testing.T) {
	r := newReplica(t, 1)
	r.do(Unselected, count(-math.MaxInt64))
	r.do(Selected, count(math.MaxInt64), count(math.MaxInt64))
	before := r.String()
	if p := r.undo(); p.Skipped == "" || r.String() != before {
		t.Errorf("got %s from %s, skipped for %q", r, before, p.Skipped)
	}
}

// Each side of a partition reverts its own choice of one writer's adds. After the heal, the counter lacks
// exactly the adds that some side has reverted.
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
		for _, r := range sides {
			r.nowMs = 2000
			r.undo()
		}
		want := int64(1)
		for i, n := range amounts {
			if !slices.Contains(slices.Concat(selected...), i) {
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

// A merge of many separate adds is right by itself, and on both sides, although it cannot record them all.
func TestMergeOfManySeparateAdds(t *testing.T) {
	r, other := newReplica(t, 1), newReplica(t, 2)
	for range 1100 {
		r.do(Selected, count(1000))
		r.do(Unselected, count(1))
	}
	other.receive(Unselected, r)
	other.steps, other.nowMs = slices.Clone(r.steps), r.nowMs
	r.merge, other.merge = true, true
	other.undo()
	r.undo()
	r.receive(Unselected, other)
	if r.String() != "counter 1100" {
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

func TestRepairFromBeforeResetCountsOnce(t *testing.T) {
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
