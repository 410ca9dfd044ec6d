package revert

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/internal/model/undo"
)

// Mistakes and healthy adds alternate. An undo that skips the counter names the merge, and the merge
// leaves the sum of the healthy adds, however often it runs and on however many nodes.
func TestMergeKeepsLaterAdds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := newReplica(t, 1)
		addTo := []func(int64) write{count, increment}[rapid.IntRange(0, 1).Draw(t, "type")]
		var want int64
		bit := int64(1)
		amount := func() int64 { // no two sums of amounts are equal
			bit *= 4
			return bit * rapid.SampledFrom([]int64{1, -1}).Draw(t, "sign")
		}
		healthy := func() {
			n := amount()
			r.do(Unselected, addTo(n))
			want += n
		}
		healthy()
		for range rapid.IntRange(1, 8).Draw(t, "writes") {
			if i := rapid.IntRange(0, 4).Draw(t, "write"); i < 3 {
				r.do(Selected, []write{addTo(amount()), del, reset}[i])
			} else {
				healthy()
			}
		}
		if rapid.Bool().Draw(t, "first without the merge") {
			if p := r.undo(); r.String() != fmt.Sprint("counter ", want) && p.Skipped != undo.Added {
				t.Fatalf("got %s, skipped for %q; want %d", r, p.Skipped, want)
			}
		}
		healthy()
		other := newReplica(t, 2)
		other.receive(Unselected, r)
		other.steps, other.nowMs = append([]Step(nil), r.steps...), r.nowMs
		r.merge, other.merge = true, true
		other.undo()
		for i := range 3 {
			if p := r.undo(); r.String() != fmt.Sprint("counter ", want) || p.Skipped != "" || i > 0 && p.Action != "" {
				t.Fatalf("merge %d: got %s by %q, skipped for %q; want %d", i, r, p.Action, p.Skipped, want)
			}
			r.receive(Unselected, other)
			healthy()
		}
	})
}

// Undos select overlapping subsets of adds whose amounts are often equal. Each add is subtracted once. With
// version 0.5 in the cluster, an undo may revert only the newest ones.
func TestMergesOfOverlappingSelections(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := newReplica(t, 1)
		r.merge, r.plain = true, rapid.Bool().Draw(t, "plain")
		choices := []int64{50, 20, 30}
		if !r.plain {
			choices = append(choices, -50)
		}
		r.do(Unselected, count(100))
		want, amounts := int64(100), make(map[int64]int64) // by the time of the add; 0 once it is reverted
		for range rapid.IntRange(1, 5).Draw(t, "rounds") {
			for _, n := range rapid.SliceOfN(rapid.SampledFrom(choices), 1, 3).Draw(t, "adds") {
				r.do(Unselected, count(n))
				amounts[r.nowMs], want = n, want+n
			}
			var selected []int64
			for i, step := range r.steps {
				r.steps[i].Choice = Unselected
				if _, isAdd := amounts[step.AtMs]; isAdd && rapid.Bool().Draw(t, "selected") {
					r.steps[i].Choice, selected = Selected, append(selected, step.AtMs)
				}
			}
			var sum int64
			for _, at := range selected {
				sum += amounts[at]
			}
			if sum == 0 { // the counter counts as equal
				selected = nil
			}
			p := r.undo()
			for _, at := range selected {
				if r.plain && r.number() == want {
					break
				}
				want, amounts[at] = want-amounts[at], 0
			}
			if r.number() != want || p.Skipped != "" && !r.plain {
				t.Fatalf("got %s, skipped for %q; want %d", r, p.Skipped, want)
			}
		}
	})
}

func TestMergeOfAddBeforeRevertedReset(t *testing.T) {
	r := newReplica(t, 1)
	r.merge = true
	r.do(Unselected, count(100), count(5000))
	r.do(Selected, reset)
	r.do(Unselected, count(1))
	r.undo()
	r.steps[len(r.steps)-2].Choice = Selected
	for range 2 {
		if p := r.undo(); r.number() != 101 || p.Skipped != "" {
			t.Errorf("got %s, skipped for %q", r, p.Skipped)
		}
	}
}

// Version 0.5 undoes an add with the opposite add.
func TestMergeAfterUndoByOldVersion(t *testing.T) {
	r := newReplica(t, 1)
	r.merge = true
	r.do(Unselected, count(100))
	r.do(Selected, count(50))
	r.do(Unselected, count(-50))
	r.steps[0].ByUndo = true
	r.undo()
	if r.number() != 100 {
		t.Errorf("got %s", r)
	}
}

func TestMergeAfterPlainRepairsThatCancelOut(t *testing.T) {
	r := newReplica(t, 1)
	r.merge, r.plain = true, true
	r.do(Unselected, count(100), count(50))
	r.do(Selected, count(-50))
	r.undo()
	r.steps[1].Choice, r.steps[2].Choice = Unselected, Selected
	for range 2 {
		r.undo()
		if r.number() != 100 {
			t.Errorf("got %s", r)
		}
	}
}

func TestRepeatedMergeOfAddThatOutlastsDelete(t *testing.T) {
	r, writer := newReplica(t, 1), newReplica(t, 2)
	r.merge = true
	for i, choice := range []Choice{Unselected, Selected} {
		writer.do(Unselected, count([]int64{100, 1000}[i]))
		r.receive(choice, writer)
	}
	r.do(Selected, del)
	writer.do(Unselected, count(1))
	r.receive(Unselected, writer)
	for range 2 {
		if p := r.undo(); r.number() != 101 || p.Skipped != "" {
			t.Errorf("got %s, skipped for %q", r, p.Skipped)
		}
	}
}

// The history does not tell whether the last repair has reverted the add, or the repair that has restored it.
func TestMergeListsResetWhoseUndoWasReverted(t *testing.T) {
	r := newReplica(t, 1)
	r.merge = true
	r.do(Unselected, count(100))
	r.do(Selected, reset)
	r.do(Unselected, count(1))
	r.undo()
	r.do(Unselected, count(1))
	selectOnly := func(isSelected func(i int) bool) {
		for i := range r.steps {
			r.steps[i].Choice = Unselected
			if isSelected(i) {
				r.steps[i].Choice = Selected
			}
		}
	}
	selectOnly(func(i int) bool { return r.steps[i].ByUndo })
	r.undo()
	selectOnly(func(i int) bool { return i == len(r.steps)-2 })
	if p := r.undo(); r.number() != 2 || p.Skipped != undo.Changed {
		t.Errorf("got %s, skipped for %q", r, p.Skipped)
	}
}

func TestMerges(t *testing.T) {
	type writes = []write
	for name, c := range map[string]struct {
		before, selected, after writes
		want                    string
		skipped                 undo.Reason
	}{
		"plain number":     {writes{put("100", 0)}, writes{del}, writes{increment(1)}, "counter 101", ""},
		"overwritten":      {writes{increment(100)}, writes{del, put("7", 0)}, writes{increment(1)}, "counter 101", ""},
		"new counter":      {nil, writes{count(100)}, writes{count(1)}, "counter 1", ""},
		"earlier deadline": {writes{increment(9), expire(8000)}, writes{del}, writes{increment(1)}, "counter 10 until 8000", ""},
		"later deadline":   {writes{increment(9), expire(8000)}, writes{del}, writes{increment(1), expire(9000)}, "counter 10 until 9000", ""},
		"expired":          {writes{increment(9), expire(2000)}, writes{del}, writes{increment(1)}, "counter 1", undo.Changed},
		"deleted since":    {writes{increment(9)}, writes{del}, writes{increment(1), del, increment(2)}, "counter 2", undo.Changed},
		"not a number":     {writes{put("x", 0)}, writes{del}, writes{increment(1)}, "counter 1", undo.Changed},
	} {
		r := newReplica(t, 1)
		r.do(Unselected, c.before...)
		r.do(Selected, c.selected...)
		r.do(Unselected, c.after...)
		r.merge, r.nowMs = true, 3000
		if p := r.undo(); r.String() != c.want || p.Skipped != c.skipped {
			t.Errorf("%s: got %q, skipped for %q; want %q, %q", name, r, p.Skipped, c.want, c.skipped)
		}
	}
}

// A writer that has missed the delete brings its whole total back, which is not a later add.
func TestMergeWithUnreachableWriter(t *testing.T) {
	r, writer := newReplica(t, 1), newReplica(t, 2)
	r.do(Unselected, count(50))
	writer.do(Unselected, count(1000))
	r.receive(Unselected, writer)
	r.do(Selected, del)
	writer.do(Unselected, count(1))
	r.receive(Unselected, writer)
	r.merge = true
	r.undo()
	if r.String() != "counter 1051" {
		t.Errorf("got %s", r)
	}
}

// A merge must not bring back a later mistake that another undo has reverted.
func TestMergeAfterAnotherUndo(t *testing.T) {
	r := newReplica(t, 1)
	r.do(Unselected, count(100))
	r.do(Selected, count(5000))
	first := r.steps
	r.steps = nil
	r.do(Selected, count(300))
	r.undo()
	r.steps[len(r.steps)-1].Choice = Unselected
	r.steps = append(r.steps, first...)
	r.do(Unselected, count(1))
	r.merge = true
	for range 2 {
		if p := r.undo(); r.String() != "counter 101" || p.Skipped != "" {
			t.Errorf("got %s, skipped for %q", r, p.Skipped)
		}
	}
}

func TestMergeKeepsAndListsLateAdd(t *testing.T) {
	r, edge := newReplica(t, 1), newReplica(t, 2)
	edge.do(Unselected, count(20))
	r.do(Unselected, count(100))
	r.do(Selected, del)
	r.receive(Late, edge)
	r.do(Unselected, count(1))
	r.merge = true
	if p := r.undo(); r.String() != "counter 121" || p.Skipped != undo.Late {
		t.Errorf("got %s, skipped for %q", r, p.Skipped)
	}
}
