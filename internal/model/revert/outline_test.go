package revert

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// outline plans the key with one element in each edit. It also returns the elements.
func (r *replica) outline() (*Outline, Summary, []Element) {
	live := r.Cells().ByKey(key)
	o, paths := NewOutline(live, r.nowMs), make(map[crdt.Dot]string)
	cells, steps := make(map[string][]*crdt.Cell), make(map[string][]Step)
	for _, c := range live {
		if isElement(c) {
			paths[c.Dot], cells[c.Path], steps[c.Path] = c.Path, append(cells[c.Path], c), nil
		}
	}
	for _, step := range r.steps {
		o.Back(step)
		parts := make(map[string]Step)
		for _, c := range step.Removed {
			if isElement(c) {
				paths[c.Dot] = c.Path
				parts[c.Path] = Step{Removed: append(parts[c.Path].Removed, c)}
			}
		}
		for _, dot := range step.Added {
			if path, ok := paths[dot]; ok {
				parts[path] = Step{Removed: parts[path].Removed, Added: append(parts[path].Added, dot)}
			}
		}
		for path, part := range parts {
			part.AtMs, part.Choice, part.ByUndo = step.AtMs, step.Choice, step.ByUndo
			steps[path] = append(steps[path], part)
		}
	}
	var elements []Element
	for _, path := range slices.Sorted(maps.Keys(steps)) {
		elements = append(elements, Element{Path: path, Live: cells[path], Steps: slices.Values(steps[path])})
	}
	return o, o.Plan(slices.Values(elements), 1), elements
}

func (r *replica) undoOutlined() Plan {
	o, s, elements := r.outline()
	if s.Action != "" && !s.Partial {
		r.apply(s.Edit)
	}
	var rest iter.Seq[Element] = func(yield func(Element) bool) {
		for more := true; more && len(elements) > 0; {
			next := elements[0]
			elements = elements[1:]
			more = yield(next)
		}
	}
	for edits, last := 1, s.Action == "" || !s.Partial; !last; edits++ {
		var e Edit
		e, last = o.NextEdit(rest)
		r.apply(e)
		last = last || edits == r.maxEdits
	}
	return s.Plan
}

func remove(element string) write {
	return func(d *crdt.Draft) error {
		_, err := d.SetRemove(key, element)
		return err
	}
}

// An outline restores any value, also if the key changes its type or expires, and if the undo is
// interrupted and repeated.
func TestOutlineRestoresAnyValue(t *testing.T) {
	const far, soon = 1 << 40, 1500
	good := []write{
		put("1", 0), put("x", far), del, del, add("a"), add("b"), add("x"), remove("a"), field("a"), field("a.x"), field("b"),
		count(3), increment(2), expire(far), expire(0),
	}
	bad := append(slices.Clone(good), expire(soon), add("c"), field("c"))
	rapid.Check(t, func(t *rapid.T) {
		r := newReplica(t, 1)
		r.outlined = true
		run := func(choice Choice, writes []write) {
			for _, i := range rapid.SliceOfN(rapid.IntRange(0, len(writes)-1), 0, 6).Draw(t, "writes") {
				_ = r.try(choice, writes[i]) // a write of the wrong type changes nothing
			}
		}
		run(Unselected, good)
		want := r.String()
		run(Selected, bad)
		if rapid.Bool().Draw(t, "time passes") {
			r.nowMs += soon
			run(Selected, good)
		}
		for range rapid.IntRange(0, 2).Draw(t, "interruptions") {
			r.maxEdits = rapid.IntRange(1, 2).Draw(t, "edits")
			r.undo()
		}
		r.maxEdits = 0
		if p := r.undo(); r.String() != want || p.Skipped != "" {
			t.Fatalf("got %q, skipped for %q; want %q", r, p.Skipped, want)
		}
		if p := r.plan(); p.Action != "" || p.Skipped != "" {
			t.Fatalf("a second undo would %s, or skip for %q", p.Action, p.Skipped)
		}
	})
}

// Mistakes and healthy writes alternate on different elements of a set with a TTL. The undo leaves
// the set that the healthy writes alone would have made.
func TestElementsOfKeyWithTTL(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r, model := newReplica(t, 1), newReplica(t, 2)
		r.outlined = rapid.Bool().Draw(t, "outlined")
		healthy := func(writes ...write) {
			r.do(Unselected, writes...)
			model.do(Unselected, writes...)
		}
		healthy(add("a"), expire(1<<30), add("x"))
		deleted := false
		for i := range rapid.IntRange(1, 8).Draw(t, "writes") {
			switch rapid.IntRange(0, 4).Draw(t, "write") {
			case 0:
				healthy(add(fmt.Sprint("new", i)))
			case 1:
				healthy(add(fmt.Sprint("new", i)), expire(1<<31+int64(i)))
			case 2:
				r.do(Selected, add(fmt.Sprint("bad", i)))
			case 3:
				r.do(Selected, remove("x"))
			case 4:
				if !deleted {
					r.do(Selected, del)
				}
				deleted = true
			}
		}
		if p := r.undo(); r.String() != model.String() || p.Skipped != "" {
			t.Fatalf("got %q, skipped for %q; want %q", r, p.Skipped, model)
		}
		if p := r.plan(); p.Action != "" || p.Skipped != "" {
			t.Fatalf("a second undo would %s, or skip for %q", p.Action, p.Skipped)
		}
	})
}

// The removal of the last element leaves an expiry cell, which the node collects by itself.
func TestDeadlineOfEmptiedSet(t *testing.T) {
	r := newReplica(t, 1)
	r.do(Unselected, add("a"), expire(9000))
	r.do(Selected, remove("a"))
	r.do(Unselected, del, add("c"))
	r.undo()
	if r.String() != "a c until 9000" {
		t.Errorf("got %s", r)
	}
}

func TestEditOfElementsHolds(t *testing.T) {
	for name, c := range map[string]struct {
		since write
		holds bool
	}{
		"other element": {add("c"), true}, "same element": {add("a"), false}, "new type": {put("v", 0), false},
	} {
		r := newReplica(t, 1)
		r.do(Unselected, add("a"), expire(9000))
		r.do(Selected, del)
		p := r.plan()
		r.do(Unselected, c.since)
		if p.Edit.Holds(r.Cells()) != c.holds {
			t.Errorf("%s: Holds is not %v", name, c.holds)
		}
		r.do(Unselected, expire(8000))
		if p.Edit.Holds(r.Cells()) {
			t.Errorf("%s: the edit would replace a newer deadline", name)
		}
	}
}

// A write that a partition has delayed stays in effect, wherever it arrives among the mistakes.
func TestLateWritesStay(t *testing.T) {
	type workload struct {
		first, late write
		mistakes    []write
	}
	workloads := []workload{
		{put("old", 0), put("good", 0), []write{del, put("bad", 0)}},
		{del, put("good", 0), []write{del, put("bad", 0)}},
		{put("old", 0), del, nil},
		{add("a"), add("good"), []write{del, add("bad"), remove("a")}},
		{field("a"), field("good"), []write{del, field("bad")}},
		{count(10), count(5), []write{del, count(100)}},
	}
	rapid.Check(t, func(t *rapid.T) {
		w := workloads[rapid.IntRange(0, len(workloads)-1).Draw(t, "workload")]
		r, edge := newReplica(t, 1), newReplica(t, 2)
		r.outlined = rapid.Bool().Draw(t, "outlined")
		r.do(Unselected, w.first)
		edge.receive(Unselected, r)
		edge.nowMs += 10
		edge.do(Unselected, w.late)
		r.nowMs += 100
		mistakes := func() {
			for range rapid.IntRange(0, len(w.mistakes)).Draw(t, "mistakes") {
				r.do(Selected, w.mistakes[rapid.IntRange(0, len(w.mistakes)-1).Draw(t, "mistake")])
			}
		}
		mistakes()
		r.receive(Late, edge)
		mistakes()
		if p := r.undo(); r.String() != edge.String() || p.Skipped != undo.Late {
			t.Fatalf("got %q, skipped for %q; want %q", r, p.Skipped, edge)
		}
	})
}

// With any mix of selected and other writes, an outline and Key write the same value.
func TestOutlineAgreesWithKey(t *testing.T) {
	writes := []write{
		put("1", 0), del, add("a"), add("b"), add("x"), remove("a"), field("a"), field("a.x"), field("b"),
		expire(1 << 40), expire(1 << 41), expire(0), expire(1006),
	}
	rapid.Check(t, func(t *rapid.T) {
		whole, outlined := newReplica(t, 1), newReplica(t, 1)
		outlined.outlined = true
		for range rapid.IntRange(1, 10).Draw(t, "writes") {
			w := writes[rapid.IntRange(0, len(writes)-1).Draw(t, "write")]
			choice := rapid.SampledFrom([]Choice{Selected, Unselected}).Draw(t, "choice")
			_ = whole.try(choice, w) // a write of the wrong type changes nothing
			_ = outlined.try(choice, w)
		}
		whole.nowMs, outlined.nowMs = 2000, 2000
		want, got := whole.undo(), outlined.undo()
		if whole.String() != outlined.String() || want.Action != got.Action {
			t.Fatalf("got %q by %q, skipped for %q; want %q by %q, skipped for %q", outlined, got.Action, got.Skipped, whole, want.Action, want.Skipped)
		}
	})
}

// The same for a key that keeps its type, and whose elements are written again with the same or another value.
func TestOutlineAgreesWithKeyOnRenewals(t *testing.T) {
	overwrite := func(d *crdt.Draft) error { return d.MapPut(key, []string{"a"}, []byte("other"), crdt.Lifetime{}) }
	writes := []write{field("a"), field("a"), overwrite, expire(1500), expire(1 << 40), expire(1 << 41), del}
	rapid.Check(t, func(t *rapid.T) {
		whole, outlined := newReplica(t, 1), newReplica(t, 1)
		outlined.outlined = true
		picks := rapid.SliceOfN(rapid.IntRange(0, len(writes)-1), 2, 6).Draw(t, "writes")
		for _, r := range []*replica{whole, outlined} {
			r.do(Unselected, field("a"), writes[3+picks[0]%2])
			for _, i := range picks[1:] {
				r.do(Selected, writes[i])
			}
			r.nowMs = 2000
			r.undo()
		}
		if whole.String() != outlined.String() {
			t.Fatalf("got %q, want %q", outlined, whole)
		}
	})
}
