package crdt

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
	"testing"
)

// change commits edit as one batch on r and returns its only op.
func change(t testing.TB, r *Replica, at HLC, edit func(*Draft) error) *Op {
	t.Helper()
	d := r.Draft(at, allVisible)
	if err := edit(d); err != nil {
		t.Fatal(err)
	}
	ops := r.Commit(d)
	if len(ops) != 1 {
		t.Fatalf("%d ops", len(ops))
	}
	return ops[0]
}

// attempt runs edit in a draft, discards the draft, and returns edit's error.
func attempt(r *Replica, edit func(*Draft) error) error {
	return edit(r.Draft(1<<40, allVisible))
}

// cellsOf yields the live cells of key in ComparePaths order.
func cellsOf(r *Replica, key string) iter.Seq[*Cell] { return r.Cells().Ascend(key, "") }

func elementsOf(r *Replica, key string) (out []string) {
	for c := range Elements(cellsOf(r, key)) {
		out = append(out, c.Path)
	}
	return out
}

func fieldsOf(r *Replica, key string) (out []string) {
	for c := range Fields(cellsOf(r, key)) {
		out = append(out, strings.Join(FieldsOf(c.Path), ".")+"="+string(c.Value))
	}
	return out
}

func TestTypesDoNotMix(t *testing.T) {
	edits := map[Kind]func(*Draft) error{
		KindRegister:    func(d *Draft) error { return d.Put("k", nil, Lifetime{}) },
		KindSet:         func(d *Draft) error { return d.SetAdd("k", "e", Lifetime{}) },
		KindMap:         func(d *Draft) error { return d.MapPut("k", []string{"f"}, nil, Lifetime{}) },
		KindCounter:     func(d *Draft) error { return d.CounterAdd("k", 1) },
		KindFlag:        func(d *Draft) error { return d.FlagSet("k", KindFlag, true) },
		KindInverseFlag: func(d *Draft) error { return d.FlagSet("k", KindInverseFlag, true) },
		KindLog:         func(d *Draft) error { return d.LogAppend("k", nil) },
		KindBounded:     func(d *Draft) error { return d.BoundedCreate("k", 0, 1) },
	}
	for is, first := range edits {
		r := newReplica(1)
		change(t, r, 1, first)
		before := state(r)
		for other, edit := range edits {
			if err := attempt(r, edit); other != is && !errors.Is(err, ErrWrongType) {
				t.Errorf("a %v accepts a %v operation: %v", is, other, err)
			} else if other == is && errors.Is(err, ErrWrongType) {
				t.Errorf("a %v: %v", is, err)
			}
			if err := attempt(r, func(d *Draft) error { return errors.Join(d.Delete("k"), edit(d)) }); err != nil {
				t.Errorf("a deleted %v cannot be replaced by a %v: %v", is, other, err)
			}
		}
		if state(r) != before {
			t.Errorf("discarded drafts changed a %v", is)
		}
		hidden := r.Draft(5, func(*Cell) bool { return false })
		if err := hidden.SetAdd("k", "e", Lifetime{}); err != nil {
			t.Errorf("a hidden %v decides the type: %v", is, err)
		}
		change(t, r, 6, func(d *Draft) error { return d.Delete("k") })
		if r.Cells().Len() != 0 {
			t.Errorf("a %v leaves cells when it is deleted", is)
		}
	}
}

// Within a draft, a key's type is determined only by the cells that the draft has not
// removed.
func TestDraftSeesItsOwnChanges(t *testing.T) {
	r := newReplica(1)
	for i := range 3 {
		change(t, r, HLC(1+i), func(d *Draft) error { return d.SetAdd("k", fmt.Sprint("e", i), Lifetime{}) })
	}
	d := r.Draft(9, allVisible)
	for _, e := range []string{"e2", "e1"} {
		if removed, err := d.SetRemove("k", e); err != nil || !removed {
			t.Fatal(removed, err)
		}
		if err := d.Put("k", nil, Lifetime{}); !errors.Is(err, ErrWrongType) {
			t.Fatalf("a set that has elements left: %v", err)
		}
	}
	if removed, err := d.SetRemove("k", "e1"); err != nil || removed {
		t.Fatal("removed twice in a draft", err)
	}
	if _, err := d.SetRemove("k", "e0"); err != nil {
		t.Fatal(err)
	}
	if err := d.Put("k", []byte("v"), Lifetime{}); err != nil {
		t.Fatalf("a set without elements: %v", err)
	}
	op := r.Commit(d)[0]
	if op.Cell == nil || len(op.More) > 0 || op.Key != "k" || op.Removes.Len() != 3 || len(op.Covers) > 0 {
		t.Errorf("a batch that leaves one cell is %+v", op)
	}
}

func TestBatchBounds(t *testing.T) {
	r := newReplica(1)
	fill := func(n int, value []byte) func(*Draft) error {
		return func(d *Draft) error {
			for i := range n {
				if err := d.MapPut("k", []string{fmt.Sprint(i)}, value, Lifetime{}); err != nil {
					return err
				}
			}
			return nil
		}
	}
	again := func(n int) func(*Draft) error {
		return func(d *Draft) error {
			for range n {
				if err := d.CounterAdd("n", 1); err != nil {
					return err
				}
			}
			return nil
		}
	}
	for _, tc := range []struct {
		name string
		edit func(*Draft) error
		want error
	}{
		{"most cells", fill(MaxBatchCells, nil), nil},
		{"too many cells", fill(MaxBatchCells+1, nil), ErrBatchSize},
		{"one large value", fill(1, make([]byte, MaxValueBytes)), nil},
		{"too large a value", fill(1, make([]byte, MaxValueBytes+1)), ErrValueSize},
		{"too large in all", fill(5, make([]byte, 60<<10)), ErrBatchSize},
		{"most dots", again(MaxCovers), nil},
		{"too many dots", again(MaxCovers + 1), ErrBatchSize},
		{"no element", func(d *Draft) error { return d.SetAdd("s", "", Lifetime{}) }, ErrElement},
		{"no key", func(d *Draft) error { return d.SetAdd("", "e", Lifetime{}) }, ErrKeySize},
		{"no field", func(d *Draft) error { return d.MapPut("k", nil, nil, Lifetime{}) }, ErrElement},
		{"too deep", func(d *Draft) error { return d.MapPut("k", strings.Split("123456789", ""), nil, Lifetime{}) }, ErrElement},
	} {
		if err := attempt(r, tc.edit); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v want %v", tc.name, err, tc.want)
		}
	}
	for range 5 {
		change(t, r, 1, func(d *Draft) error {
			for i := range MaxBatchCells {
				if err := d.SetAdd("s", fmt.Sprint(r.Seq(), i), Lifetime{}); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := attempt(r, func(d *Draft) error { return d.Delete("s") }); !errors.Is(err, ErrBatchSize) {
		t.Errorf("more cells are removed than one op may: %v", err)
	}
}

func TestElementWithManyAddsIsOneRemoval(t *testing.T) {
	const writers, elements = 6, 900
	each := func(edit func(d *Draft, element string) error) func(*Draft) error {
		return func(d *Draft) (err error) {
			for i := 0; i < elements && err == nil; i++ {
				err = edit(d, fmt.Sprint(i))
			}
			return err
		}
	}
	for name, tc := range map[string]struct {
		edit  func(*Draft) error
		cells int
	}{
		"remove": {each(func(d *Draft, e string) error { _, err := d.SetRemove("s", e); return err }), 0},
		"add":    {each(func(d *Draft, e string) error { return d.SetAdd("s", e, Lifetime{}) }), elements},
		"delete": {func(d *Draft) error { return d.Delete("s") }, 0},
	} {
		r, peer := newReplica(100), newReplica(101)
		for inc := range Inc(writers) {
			op := change(t, newReplica(inc+1), 1, each(func(d *Draft, e string) error { return d.SetAdd("s", e, Lifetime{Flags: FlagEphemeral}) }))
			r.Apply(op)
			peer.Apply(op)
		}
		d := r.Draft(2, func(*Cell) bool { return true })
		if err := tc.edit(d); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for _, op := range r.Commit(d) {
			if n := op.Removes.Len(); n > MaxRemoves {
				t.Errorf("%s: an op removes %d cells, which peers reject", name, n)
			}
			peer.Apply(op)
		}
		if local, remote := r.Cells().Len(), peer.Cells().Len(); local != tc.cells || remote != tc.cells {
			t.Errorf("%s: got %d cells, and %d at the peer, want %d", name, local, remote, tc.cells)
		}
	}
}

func TestSetIsAddWins(t *testing.T) {
	a, b := newReplica(1), newReplica(2)
	add := change(t, a, 1, func(d *Draft) error {
		return errors.Join(d.SetAdd("k", "x", Lifetime{}), d.SetAdd("k", "y", Lifetime{}))
	})
	b.Apply(add)
	remove := change(t, b, 2, func(d *Draft) error {
		_, errX := d.SetRemove("k", "x")
		_, errY := d.SetRemove("k", "y")
		return errors.Join(errX, errY)
	})
	b.Apply(change(t, a, 2, func(d *Draft) error { return d.SetAdd("k", "x", Lifetime{}) }))
	a.Apply(remove)
	for _, r := range []*Replica{a, b} {
		if got := elementsOf(r, "k"); !slices.Equal(got, []string{"x"}) {
			t.Errorf("%q", got)
		}
	}
}

func TestMapOfMaps(t *testing.T) {
	a, b := newReplica(1), newReplica(2)
	put := func(r *Replica, at HLC, value string, fields ...string) *Op {
		return change(t, r, at, func(d *Draft) error { return d.MapPut("k", fields, []byte(value), Lifetime{}) })
	}
	for _, op := range []*Op{put(a, 1, "1", "x", "y"), put(a, 2, "2", "x", "yy"), put(a, 3, "3", "z"), put(a, 4, "4", "x", "w", "v")} {
		b.Apply(op)
	}
	if got := fieldsOf(b, "k"); !slices.Equal(got, []string{"x.w.v=4", "x.y=1", "x.yy=2", "z=3"}) {
		t.Fatalf("%q", got)
	}
	err := attempt(a, func(d *Draft) error { return d.MapPut("k", []string{"z", "a"}, nil, Lifetime{}) })
	if !errors.Is(err, ErrWrongType) {
		t.Errorf("put under a field that holds a value: %v", err)
	}
	// One replica overwrites a nested map with a value while the other writes inside
	// that map. The newer write wins.
	older, newer := put(a, 5, "value", "x"), put(b, 6, "6", "x", "y")
	a.Apply(newer)
	b.Apply(older)
	for _, r := range []*Replica{a, b} {
		if got := fieldsOf(r, "k"); !slices.Equal(got, []string{"x.y=6", "z=3"}) {
			t.Errorf("%q", got)
		}
	}
	removed := false
	a.Apply(change(t, b, 7, func(d *Draft) (err error) {
		removed, err = d.MapRemove("k", []string{"x"})
		return err
	}))
	if got := fieldsOf(a, "k"); !removed || !slices.Equal(got, []string{"z=3"}) {
		t.Errorf("%v, %q", removed, got)
	}
}

func TestFieldPaths(t *testing.T) {
	seen := map[string]string{}
	var all func(fields []string)
	all = func(fields []string) {
		if len(fields) > 0 {
			path, err := FieldPath(fields...)
			if err != nil || !slices.Equal(FieldsOf(path), fields) || seen[path] != "" {
				t.Fatalf("%q: %q, %v", fields, path, err)
			}
			seen[path] = strings.Join(fields, "/")
		}
		if len(fields) < 3 {
			for _, f := range []string{"a", "ab", "\x01", "\x01a", "b"} {
				all(append(slices.Clip(fields), f))
			}
		}
	}
	all(nil)
	for p, x := range seen {
		for q, y := range seen {
			if got, want := strings.HasPrefix(q, p), x == y || strings.HasPrefix(y, x+"/"); got != want {
				t.Fatalf("%q beneath %q: %v", y, x, got)
			}
		}
	}
	for _, bad := range []string{"\x00", "\x02a", "\x01a\x01", strings.Repeat("\x01a", MaxDepth+1)} {
		if FieldsOf(bad) != nil {
			t.Errorf("malformed path %q was accepted", bad)
		}
	}
}

func TestFlags(t *testing.T) {
	for _, tc := range []struct {
		kind             Kind
		concurrently     bool
		afterBothDisable bool
	}{{KindFlag, true, false}, {KindInverseFlag, false, false}} {
		a, b := newReplica(1), newReplica(2)
		set := func(r *Replica, on bool) *Op {
			return change(t, r, 1, func(d *Draft) error { return d.FlagSet("k", tc.kind, on) })
		}
		if FlagValue(cellsOf(a, "k"), tc.kind) {
			t.Errorf("%v: initially enabled", tc.kind)
		}
		b.Apply(set(a, true))
		if !FlagValue(cellsOf(b, "k"), tc.kind) {
			t.Errorf("%v: not enabled", tc.kind)
		}
		on, off := set(a, true), set(b, false)
		a.Apply(off)
		b.Apply(on)
		for _, r := range []*Replica{a, b} {
			if got := FlagValue(cellsOf(r, "k"), tc.kind); got != tc.concurrently {
				t.Errorf("%v: enabled and disabled concurrently: %v", tc.kind, got)
			}
		}
		set(b, true)
		if !FlagValue(cellsOf(b, "k"), tc.kind) {
			t.Errorf("%v: not enabled by a write that observed both", tc.kind)
		}
	}
}

func mustValue(t testing.TB, r *Replica) int64 {
	t.Helper()
	v, err := CounterValue(cellsOf(r, "k"))
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestCounterRange(t *testing.T) {
	r, other := newReplica(1), newReplica(2)
	add := func(r *Replica, n int64) *Op {
		return change(t, r, 1, func(d *Draft) error { return d.CounterAdd("k", n) })
	}
	add(r, math.MinInt64)
	if got := mustValue(t, r); got != math.MinInt64 {
		t.Fatalf("%d", got)
	}
	if err := attempt(r, func(d *Draft) error { return d.CounterAdd("k", math.MinInt64) }); !errors.Is(err, ErrRange) {
		t.Errorf("the total overflows: %v", err)
	}
	if err := attempt(r, func(d *Draft) error { return d.CounterAdd("k", -1) }); !errors.Is(err, ErrRange) {
		t.Errorf("the value is below an int64: %v", err)
	}
	r.Apply(add(other, -1)) // concurrent with r's add
	if _, err := CounterValue(cellsOf(r, "k")); !errors.Is(err, ErrRange) {
		t.Errorf("beyond an int64: %v", err)
	}
	other.Apply(add(r, math.MaxInt64)) // brings the value back into range
	other.Apply(add(r, 0))
	if got := mustValue(t, other); got != -2 {
		t.Fatalf("%d", got)
	}
	if err := attempt(other, func(d *Draft) error {
		return errors.Join(d.CounterAdd("k", math.MaxInt64), d.CounterAdd("k", 3))
	}); !errors.Is(err, ErrRange) {
		t.Errorf("the value is above an int64: %v", err)
	}
	add(other, 3)
	if got := mustValue(t, other); got != 1 {
		t.Errorf("%d", got)
	}
	op := change(t, other, 1, func(d *Draft) error { return d.CounterReset("k") })
	r.Apply(op)
	if mustValue(t, other) != 0 || mustValue(t, r) != 0 {
		t.Errorf("after a reset: %d, %d", mustValue(t, other), mustValue(t, r))
	}
}

// The baseline of a reset does not grow with the number of resets.
func TestBaselineStaysShort(t *testing.T) {
	a, b := newReplica(1), newReplica(2)
	for i := range 50 {
		b.Apply(change(t, a, HLC(i), func(d *Draft) error { return d.CounterAdd("k", 5) }))
		a.Apply(change(t, b, HLC(i), func(d *Draft) error { return d.CounterReset("k") }))
		if v := mustValue(t, a); v != 0 {
			t.Fatalf("after %d resets: %d", i+1, v)
		}
	}
	for c := range cellsOf(a, "k") {
		if n := len(decodeBaseline(c.Value)); n > 1 {
			t.Errorf("the baseline has %d chains of one actor", n)
		}
	}
	if a.Cells().Len() != 1 {
		t.Errorf("%d cells", a.Cells().Len())
	}
}

// A replica that has rejoined adds to a counter before it has received its own earlier
// total. No add is lost.
func TestCounterAddAfterRejoin(t *testing.T) {
	a, b := newReplica(1), newReplica(2)
	b.Apply(change(t, a, 1, func(d *Draft) error { return d.CounterAdd("k", 5) }))
	again := NewReplica(State{Inc: 1, Seq: a.Seq(), Cells: NewMapCells(), Clock: NewClock()})
	for range 2 {
		b.Apply(change(t, again, 2, func(d *Draft) error { return d.CounterAdd("k", 1) }))
	}
	reconcile(again, b)
	change(t, again, 3, func(d *Draft) error { return d.CounterAdd("k", 10) })
	reconcile(again, b)
	for _, r := range []*Replica{again, b} {
		if got := mustValue(t, r); got != 17 || r.Cells().Len() != 2 {
			t.Errorf("value %d of %d cells", got, r.Cells().Len())
		}
	}
}

// reconcile runs a complete anti-entropy round between a and b.
func reconcile(a, b *Replica) {
	type snapshot struct {
		cells []*Cell
		has   map[Dot]bool
		known Known
	}
	take := func(r *Replica) snapshot {
		s := snapshot{slices.Collect(r.Cells().(*MapCells).All()), map[Dot]bool{}, Known{r.Clock().Clone(), r.Pending()}}
		for _, c := range s.cells {
			s.has[c.Dot] = true
		}
		return s
	}
	sa, sb := take(a), take(b)
	end := func(r *Replica, peer snapshot) {
		for _, c := range peer.cells {
			r.Provide(c)
		}
		var lacks []Dot
		for c := range r.Cells().(*MapCells).All() {
			if !peer.has[c.Dot] {
				lacks = append(lacks, c.Dot)
			}
		}
		r.Conclude(peer.known, slices.Values(lacks))
	}
	end(a, sb)
	end(b, sa)
}

func TestLogKeepsTheNewest(t *testing.T) {
	a, b := newReplica(1), newReplica(2)
	entries := func(r *Replica) (out string) {
		for _, c := range LogEntries(cellsOf(r, "k")) {
			out += string(c.Value)
		}
		return out
	}
	appended := func(r *Replica, at HLC, values string) *Op {
		return change(t, r, at, func(d *Draft) error {
			for _, v := range values {
				if err := d.LogAppend("k", []byte(string(v))); err != nil {
					return err
				}
			}
			return nil
		})
	}
	b.Apply(change(t, a, 1, func(d *Draft) error { return d.LogCap("k", 3) }))
	b.Apply(appended(a, 2, "abcd"))
	if got := entries(b); got != "bcd" || b.Cells().Len() != 4 {
		t.Fatalf("%q, %d cells", got, b.Cells().Len())
	}
	left, right := appended(a, 5, "e"), appended(b, 4, "fg")
	a.Apply(right)
	b.Apply(left)
	if entries(a) != "fge" || entries(b) != "fge" {
		t.Errorf("%q, %q", entries(a), entries(b))
	}
	change(t, a, 6, func(d *Draft) error { return d.LogCap("k", 1) })
	if got := entries(a); got != "e" || a.Cells().Len() != 2 {
		t.Errorf("%q, %d cells", got, a.Cells().Len())
	}
	for _, n := range []int{0, MaxLogCap + 1} {
		if err := attempt(a, func(d *Draft) error { return d.LogCap("k", n) }); !errors.Is(err, ErrRange) {
			t.Errorf("a cap of %d: %v", n, err)
		}
	}
}

// Both sides of a partition fill a log. After the merge, the log still accepts entries,
// reads return only as many as its capacity, and later appends remove the excess.
func TestLogAfterPartition(t *testing.T) {
	const most = MaxLogCap
	replicas := []*Replica{
		NewReplica(State{Inc: 1, Cells: NewMapCells(), Clock: NewClock()}),
		NewReplica(State{Inc: 2, Cells: NewMapCells(), Clock: NewClock()}),
	}
	var ops []*Op
	add := func(r *Replica, at HLC, n int) {
		t.Helper()
		d := r.Draft(at, allVisible)
		for range n {
			if err := d.LogAppend("log", []byte("entry")); err != nil {
				t.Fatal(err)
			}
		}
		ops = append(ops, r.Commit(d)...)
	}
	for i := range most / 1024 {
		add(replicas[0], HLC(i+1), 1024)
		add(replicas[1], HLC(i+1), 1024)
	}
	for _, op := range slices.Clone(ops) {
		replicas[0].Apply(op)
		replicas[1].Apply(op)
	}
	shown := func() int { return len(LogEntries(replicas[0].cells.Ascend("log", ""))) }
	if n := replicas[0].cells.Len(); n != 2*most || shown() != most {
		t.Fatalf("%d cells, %d shown", n, shown())
	}
	add(replicas[0], 100, 1)
	add(replicas[0], 101, 2)
	if n := replicas[0].cells.Len(); n != most || shown() != most {
		t.Errorf("%d cells, %d shown, after three more", n, shown())
	}
	entries := LogEntries(replicas[0].cells.Ascend("log", ""))
	if newest := entries[len(entries)-1]; newest.HLC != 101 {
		t.Errorf("the newest entry has HLC %d", newest.HLC)
	}
}

// A visible value in a map field blocks puts under that field, but a hidden value does
// not.
func TestHiddenValueOfMap(t *testing.T) {
	r := NewReplica(State{Inc: 1, Cells: NewMapCells(), Clock: NewClock()})
	d := r.Draft(1, allVisible)
	if err := d.MapPut("m", []string{"a"}, nil, Lifetime{Expires: 5}); err != nil {
		t.Fatal(err)
	}
	if err := d.MapPut("m", []string{"z"}, nil, Lifetime{}); err != nil {
		t.Fatal(err)
	}
	r.Commit(d)
	if err := r.Draft(2, allVisible).MapPut("m", []string{"a", "b"}, nil, Lifetime{}); !errors.Is(err, ErrWrongType) {
		t.Errorf("beneath a value: %v", err)
	}
	later := func(c *Cell) bool { return Visible(c, 10, OwnerAlive) == Shown }
	if err := r.Draft(2, later).MapPut("m", []string{"a", "b"}, nil, Lifetime{}); err != nil {
		t.Errorf("beneath a hidden value: %v", err)
	}
}

// A capacity that has expired with its key may arrive after the key was created again.
func TestExpiredLogCap(t *testing.T) {
	r := NewReplica(State{Inc: 1, Cells: NewMapCells(), Clock: NewClock()})
	change(t, r, 1, func(d *Draft) error { return d.LogCap("log", 1) })
	visible := func(c *Cell) bool { return c.Path != capPath }
	for i := range HLC(3) {
		d := r.Draft(2+i, visible)
		if err := d.LogAppend("log", nil); err != nil {
			t.Fatal(err)
		}
		r.Commit(d)
	}
	shown := slices.DeleteFunc(slices.Collect(cellsOf(r, "log")), func(c *Cell) bool { return !visible(c) })
	if got := len(LogEntries(slices.Values(shown))); got != 3 {
		t.Errorf("the log has %d entries, want 3", got)
	}
}

// countingCells counts the calls to Add and Replace.
type countingCells struct {
	*MapCells
	added, replaced int
}

func (c *countingCells) Add(x *Cell) {
	c.added++
	c.MapCells.Add(x)
}

func (c *countingCells) Replace(old, x *Cell) {
	c.replaced++
	c.MapCells.Replace(old, x)
}

// A batch overwrites cells with Replace, both on the writer and on a peer. This matters
// because a key that briefly has two cells is the index's slow path.
func TestBatchOverwritesInPlace(t *testing.T) {
	cells, theirs := &countingCells{MapCells: NewMapCells()}, &countingCells{MapCells: NewMapCells()}
	r, peer := NewReplica(State{Inc: 1, Cells: cells, Clock: NewClock()}), NewReplica(State{Inc: 2, Cells: theirs, Clock: NewClock()})
	put := func(at HLC, keys ...string) {
		d := r.Draft(at, allVisible)
		for _, key := range keys {
			if err := d.Put(key, nil, Lifetime{}); err != nil {
				t.Fatal(err)
			}
		}
		for _, op := range r.Commit(d) {
			peer.Apply(op)
		}
	}
	put(1, "a", "b", "c", "d")
	put(2, "d", "x", "a", "c") // a different order, and one new key
	for name, got := range map[string]*countingCells{"writer": cells, "peer": theirs} {
		if got.added != 5 || got.replaced != 3 || got.Len() != 5 {
			t.Errorf("%s: %d cells added and %d replaced, %d are there; want 5, 3 and 5", name, got.added, got.replaced, got.Len())
		}
	}
}
