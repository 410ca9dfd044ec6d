package revert

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

const key = "k"

// A replica has one key, and records its changes.
type replica struct {
	*crdt.Replica
	t     rapid.TB
	nowMs int64
	steps []Step // newest first
	ops   []*crdt.Op

	plain    bool // version 0.5 is in the cluster
	merge    bool // plan merges later adds
	outlined bool // undo uses an Outline
	maxEdits int  // if not 0, such an undo stops after so many edits
}

func newReplica(t rapid.TB, inc crdt.Inc) *replica {
	return &replica{Replica: crdt.NewReplica(crdt.State{Inc: inc, Cells: crdt.NewMapCells(), Clock: crdt.NewClock()}), t: t, nowMs: 1000}
}

type write = func(*crdt.Draft) error

func (r *replica) try(choice Choice, w write) error {
	r.nowMs++
	res := crdt.ResolveCells(r.Cells().ByKey(key))
	d := r.Draft(crdt.HLCAt(r.nowMs), func(c *crdt.Cell) bool { return res.Visible(c, r.nowMs, crdt.OwnerAlive) == crdt.Shown })
	err := w(d)
	if err == nil {
		r.ops = append(r.ops, r.Commit(d)...)
		r.record(choice)
	}
	return err
}

func (r *replica) record(choice Choice) {
	step := Step{AtMs: r.nowMs, Choice: choice, Removed: slices.Clone(r.Changes().Removed)}
	for _, c := range r.Changes().Added {
		step.Added = append(step.Added, c.Dot)
	}
	if r.Changes().Reset(); len(step.Added)+len(step.Removed) > 0 {
		r.steps = slices.Insert(r.steps, 0, step)
	}
}

func (r *replica) do(choice Choice, writes ...write) {
	for _, w := range writes {
		if err := r.try(choice, w); err != nil {
			r.t.Fatal(err)
		}
	}
}

func (r *replica) receive(choice Choice, from *replica) {
	for _, op := range from.ops {
		r.Apply(op)
	}
	r.record(choice)
}

func (r *replica) plan() Plan {
	if r.outlined {
		_, s, _ := r.outline()
		return s.Plan
	}
	p := Key(r.Cells().ByKey(key), slices.Values(r.steps), r.nowMs)
	if r.merge && p.Merged != nil {
		return *p.Merged
	}
	return p
}

func (r *replica) undo() Plan {
	if r.outlined {
		return r.undoOutlined()
	}
	p := r.plan()
	if p.Action != "" {
		r.apply(p.Edit)
	}
	return p
}

func (r *replica) apply(e Edit) {
	if !e.Holds(r.Cells()) {
		r.t.Fatal("a fresh edit does not hold")
	}
	if r.plain {
		e.OmitRecords()
	}
	older := len(r.steps)
	for w := range e.Drafts() {
		r.do(Unselected, w)
	}
	for i := range len(r.steps) - older {
		r.steps[i].ByUndo = true
	}
}

func (r *replica) String() string {
	v := valueOf(r.Cells().ByKey(key), r.nowMs, false)
	var words []string
	if v.Kind == crdt.KindCounter || v.Kind == crdt.KindFlag {
		v.Parts, words = nil, []string{fmt.Sprint(v.Kind, " ", v.Number)}
	}
	for _, c := range v.Parts {
		path := c.Path
		if c.Kind == crdt.KindMap {
			path = strings.Join(crdt.FieldsOf(path), ".") + "="
		}
		words = append(words, path+string(c.Value))
	}
	if v.Deadline != 0 {
		words = append(words, fmt.Sprint("until ", v.Deadline))
	}
	return strings.Join(words, " ")
}

func put(value string, expires int64) write {
	return func(d *crdt.Draft) error { return d.Put(key, []byte(value), crdt.Lifetime{Expires: expires}) }
}

func add(element string) write {
	return func(d *crdt.Draft) error { return d.SetAdd(key, element, crdt.Lifetime{}) }
}

func field(path string) write {
	return func(d *crdt.Draft) error {
		return d.MapPut(key, strings.Split(path, "."), []byte("v"), crdt.Lifetime{})
	}
}

func count(n int64) write     { return func(d *crdt.Draft) error { return d.CounterAdd(key, n) } }
func increment(n int64) write { return func(d *crdt.Draft) error { return d.Increment(key, n) } }
func expire(at int64) write   { return func(d *crdt.Draft) error { return d.Expire(key, at) } }
func del(d *crdt.Draft) error { return d.Delete(key) }

func reset(d *crdt.Draft) error { return d.CounterReset(key) }

func hold(d *crdt.Draft) error {
	return d.Put(key, []byte("held"), crdt.Lifetime{Flags: crdt.FlagEphemeral})
}

func TestPlans(t *testing.T) {
	type writes = []write
	for name, c := range map[string]struct {
		before, selected, after writes
		nowMs                   int64
		want                    string
		skipped                 undo.Reason
	}{
		"overwritten":         {writes{put("a", 0)}, writes{put("b", 0), put("c", 0)}, nil, 0, "a", ""},
		"changed since":       {writes{put("a", 0)}, writes{del}, writes{put("c", 0)}, 0, "c", undo.Changed},
		"deleted since":       {writes{put("a", 0)}, writes{put("b", 0)}, writes{del}, 0, "", undo.Changed},
		"restored by hand":    {writes{put("a", 0)}, writes{del}, writes{put("a", 0)}, 0, "a", ""},
		"expired":             {writes{put("a", 2000)}, writes{del}, nil, 3000, "", undo.Expired},
		"renewed by expire":   {writes{put("a", 2000)}, writes{expire(9000), del}, nil, 3000, "a until 9000", ""},
		"renewed by put":      {writes{put("a", 4000)}, writes{put("a", 9000), del}, nil, 3000, "a until 9000", ""},
		"another's deadline":  {writes{put("a", 2000)}, writes{put("b", 2000), expire(9000), del}, nil, 3000, "", undo.Expired},
		"extended by mistake": {writes{put("a", 4000)}, writes{expire(9000)}, nil, 3000, "a until 4000", ""},
		"expired by mistake":  {writes{add("a"), add("b")}, writes{expire(2000)}, writes{}, 3000, "a b", ""},
		"released lock":       {writes{hold}, writes{del}, nil, 0, "", undo.Bound},
		"taken lock":          {nil, writes{hold}, nil, 0, "held", undo.Bound},
		"set with a new add":  {writes{add("a")}, writes{del, add("bad")}, writes{add("c")}, 0, "a c", ""},
		"set with a new type": {writes{add("a")}, writes{del}, writes{put("c", 0)}, 0, "c", undo.Changed},
		"field became a map":  {writes{field("a"), field("b")}, writes{del}, writes{field("a.x")}, 0, "a.x=v b=v", undo.Changed},
		"map became a field":  {writes{field("a.x")}, writes{field("a")}, nil, 0, "a.x=v", ""},
		"map with a TTL":      {writes{field("a"), expire(9000), field("x")}, writes{del}, writes{field("c")}, 0, "a=v c=v x=v until 9000", ""},
		"set with a new TTL":  {writes{add("x"), expire(4000)}, writes{del}, writes{add("c"), expire(9000)}, 5000, "c x until 9000", ""},
		"set expired since":   {writes{add("a"), expire(2000)}, writes{del}, writes{add("c")}, 3000, "c", undo.Changed},
		"TTL changed since":   {writes{add("a")}, writes{expire(8000)}, writes{expire(9000)}, 0, "a until 9000", undo.Changed},
		"TTL beside an add":   {writes{add("a")}, writes{expire(8000)}, writes{add("c")}, 0, "a c", ""},
		"busy counter":        {writes{increment(10)}, writes{del}, writes{increment(1)}, 0, "counter 1", undo.Added},
		"counter reset since": {writes{count(10)}, writes{count(5)}, writes{reset, count(1)}, 0, "counter 1", undo.Changed},
		"incremented value":   {writes{put("10", 0), increment(5)}, writes{del}, nil, 0, "counter 15", ""},
	} {
		for _, outlined := range []bool{false, true} {
			r := newReplica(t, 1)
			r.outlined = outlined && c.skipped != undo.Added // only Key merges
			r.do(Unselected, c.before...)
			r.do(Selected, c.selected...)
			r.do(Unselected, c.after...)
			r.nowMs = max(r.nowMs, c.nowMs)
			if p := r.undo(); r.String() != c.want || p.Skipped != c.skipped {
				t.Errorf("%s, outlined %v: got %q, skipped for %q; want %q, %q", name, outlined, r, p.Skipped, c.want, c.skipped)
			}
			if p := r.plan(); p.Action != "" {
				t.Errorf("%s, outlined %v: a second undo would %s", name, outlined, p.Action)
			}
		}
	}
}

// A writer that has not seen the mistake continues its running total.
func TestCounterOfUnreachableWriter(t *testing.T) {
	for name, mistake := range map[string][]write{
		"delete": {del}, "reset": {reset}, "add": {count(7)}, "add and delete": {count(7), del}, "new type": {del, put("x", 0)}, "recreated": {del, count(3)},
	} {
		r, writer := newReplica(t, 1), newReplica(t, 2)
		writer.do(Unselected, count(1_000_000))
		r.receive(Unselected, writer)
		r.do(Selected, mistake...)
		r.undo()
		writer.do(Unselected, count(1))
		r.receive(Unselected, writer)
		writer.receive(Unselected, r)
		writer.do(Unselected, count(1))
		if r.receive(Unselected, writer); r.String() != "counter 1000002" {
			t.Errorf("%s: got %s", name, r)
		}
	}
}

func TestConcurrentValueSurvives(t *testing.T) {
	r, other := newReplica(t, 1), newReplica(t, 2)
	other.do(Unselected, put("concurrent", 0))
	r.nowMs += 10
	r.do(Unselected, put("good", 0))
	culprit := newReplica(t, 3)
	culprit.nowMs = r.nowMs
	culprit.receive(Unselected, r)
	culprit.do(Unselected, put("bad", 0))
	r.receive(Unselected, other)
	r.nowMs += 10
	r.receive(Selected, culprit)
	stale := r.undo()
	if cells := r.Cells().ByKey(key); r.String() != "good" || len(cells) != 2 {
		t.Errorf("got %s in %d cells, want good beside the concurrent value", r, len(cells))
	}
	if stale.Edit.Holds(r.Cells()) {
		t.Error("an edit holds after the key has changed")
	}
}

func TestIncrementArrivesBeforeTheMistake(t *testing.T) {
	r, culprit, healthy := newReplica(t, 1), newReplica(t, 2), newReplica(t, 3)
	r.do(Unselected, increment(10))
	culprit.receive(Unselected, r)
	culprit.do(Unselected, del, increment(7))
	healthy.receive(Unselected, culprit)
	healthy.do(Unselected, increment(1))
	r.receive(Unselected, healthy)
	r.receive(Selected, culprit)
	if p := r.undo(); p.Skipped != undo.Changed || r.String() != "counter 8" {
		t.Errorf("got %s, skipped for %q", r, p.Skipped)
	}
}

// The value from before the run may itself be a mistake, which another writer has only renewed.
func TestEarlierMistakeStaysInEffect(t *testing.T) {
	for name, c := range map[string]struct {
		between write
		skipped undo.Reason
	}{
		"expire": {expire(9000), undo.Changed}, "renewing put": {put("bad", 9000), undo.Changed}, "correction": {put("fixed", 0), ""},
	} {
		r := newReplica(t, 1)
		r.do(Unselected, put("good", 0))
		r.do(Selected, put("bad", 0))
		r.do(Unselected, c.between)
		r.do(Selected, put("worse", 0))
		if p := r.undo(); p.Action != undo.Put || p.Skipped != c.skipped {
			t.Errorf("%s: got %s, skipped for %q", name, r, p.Skipped)
		}
	}
}

func TestMissingChanges(t *testing.T) {
	r := newReplica(t, 1)
	r.do(Unselected, put("a", 0))
	r.do(Selected, put("b", 0))
	r.do(Unselected, del)
	r.steps[0] = Step{AtMs: r.nowMs, Choice: Unknown}
	if p := r.undo(); p.Action != "" || p.Skipped != undo.Unknown {
		t.Errorf("after a delete that the history lacks: got %+v", p)
	}
	r.do(Unselected, put("secret", 0))
	r.do(Selected, del)
	r.steps = r.steps[:1]
	r.steps[0].Removed = []*crdt.Cell{{Key: key, Dot: r.steps[0].Removed[0].Dot}}
	if p := r.undo(); p.Action != "" || p.Skipped != undo.Erased {
		t.Errorf("after an erasure: got %+v", p)
	}
}

func TestLargeSet(t *testing.T) {
	r := newReplica(t, 1)
	addAll := func(choice Choice, prefix string) {
		for i := range 5 {
			r.do(choice, func(d *crdt.Draft) (err error) {
				for j := 0; j < 1000 && err == nil; j++ {
					err = add(fmt.Sprint(prefix, i, "-", j))(d)
				}
				return err
			})
		}
	}
	addAll(Unselected, "good")
	want := r.String()
	r.Delete(key, crdt.HLCAt(r.nowMs))
	r.record(Selected)
	addAll(Selected, "bad")
	if r.undo(); r.String() != want {
		t.Error("the set differs from the one before the mistake")
	}
}

// Whatever the mistakes are, an undo restores the value, can be repeated, and can be undone.
func TestUndoRestoresAnyValue(t *testing.T) {
	const far = 1 << 40
	flag := func(on bool) write { return func(d *crdt.Draft) error { return d.FlagSet(key, crdt.KindFlag, on) } }
	remove := func(d *crdt.Draft) error { _, err := d.SetRemove(key, "a"); return err }
	all := []write{
		put("1", 0), put("x", 0), put("x", far), del, del, add("a"), add("b"), remove, field("a"), field("a.x"), field("b"),
		count(3), count(-5), reset, increment(2), flag(true), flag(false), expire(far), expire(0),
	}
	rapid.Check(t, func(t *rapid.T) {
		r := newReplica(t, 1)
		run := func(choice Choice) string {
			for _, i := range rapid.SliceOfN(rapid.IntRange(0, len(all)-1), 0, 5).Draw(t, "writes") {
				_ = r.try(choice, all[i]) // a write of the wrong type changes nothing
			}
			return r.String()
		}
		good, bad := run(Unselected), run(Selected)
		if rapid.Bool().Draw(t, "a later mistake is undone first") {
			first := r.steps
			r.steps = nil
			run(Selected)
			second := len(r.steps)
			renewed := slices.ContainsFunc(r.steps, func(s Step) bool { return slices.ContainsFunc(s.Removed, isExpiry) }) // a later writer's deadline stays
			r.undo()
			for i := range r.steps {
				r.steps[i].Choice, r.steps[i].ByUndo = Unselected, i < len(r.steps)-second
			}
			passesThrough := second > 1 || len(r.steps) == second // the value may have returned without the undo
			r.steps = append(r.steps, first...)
			p := r.plan()
			resetAgain := bad == "counter 0" && second > 0 && p.Action == ""
			if passesThrough && (renewed || resetAgain || p.Skipped == undo.Changed || p.Skipped == undo.Added) {
				return
			}
		}
		undone := len(r.steps)
		if p := r.undo(); r.String() != good || p.Skipped != "" {
			t.Fatalf("got %q from %q, skipped for %q; want %q", r, bad, p.Skipped, good)
		}
		if p := r.plan(); p.Action != "" || p.Skipped != "" {
			t.Fatalf("a second undo would %s, or skip for %q", p.Action, p.Skipped)
		}
		r.steps = r.steps[:len(r.steps)-undone]
		for i := range r.steps {
			r.steps[i].Choice = Selected
		}
		if r.undo(); r.String() != bad {
			t.Fatalf("after undoing the undo: got %q, want %q", r, bad)
		}
	})
}
