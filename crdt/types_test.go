package crdt

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// allVisible is for replicas whose cells do not expire.
func allVisible(*Cell) bool { return true }

// A testCluster is a set of replicas whose ops may be reordered, duplicated, or
// delivered only by anti-entropy.
type testCluster struct {
	t        *rapid.T
	replicas []*Replica
	ops      []*Op
	got      []map[*Op]bool // ops that each replica has received
	nextInc  Inc
	hlc      HLC
}

func newTestCluster(t *rapid.T, n int) *testCluster {
	w := &testCluster{t: t}
	for range n {
		w.replicas = append(w.replicas, nil)
		w.got = append(w.got, map[*Op]bool{})
		w.start(len(w.replicas)-1, State{Cells: NewMapCells(), Clock: NewClock()})
	}
	return w
}

// start restarts replica i from s under a new incarnation.
func (w *testCluster) start(i int, s State) {
	w.nextInc++
	s.Inc, s.Seq = w.nextInc, 0
	w.replicas[i] = NewReplica(s)
}

// state returns a copy of replica i's persistent state.
func (w *testCluster) state(i int) State {
	r := w.replicas[i]
	cells := NewMapCells()
	for c := range r.cells.(*MapCells).All() {
		cells.Add(c)
	}
	return State{Cells: cells, Clock: r.clock.Clone(), Pending: r.Pending()}
}

// change makes one change at replica i.
func (w *testCluster) change(i int, edit func(d *Draft) error) error {
	w.hlc += HLC(rapid.IntRange(0, 1).Draw(w.t, "tick"))
	d := w.replicas[i].Draft(w.hlc, allVisible)
	if err := edit(d); err != nil {
		return err
	}
	for _, op := range w.replicas[i].Commit(d) {
		w.ops = append(w.ops, op)
		w.got[i][op] = true
	}
	return nil
}

// deliver applies random ops to random replicas, passing each through the codec.
func (w *testCluster) deliver() {
	for range rapid.IntRange(1, 8).Draw(w.t, "deliveries") {
		if len(w.ops) == 0 {
			return
		}
		op := w.ops[rapid.IntRange(0, len(w.ops)-1).Draw(w.t, "op")]
		w.apply(rapid.IntRange(0, len(w.replicas)-1).Draw(w.t, "to"), op)
	}
}

func (w *testCluster) apply(i int, op *Op) {
	w.replicas[i].Apply(recoded(w.t, op))
	w.got[i][op] = true
}

// recoded returns op after an encode-decode round trip.
func recoded(t interface{ Fatalf(string, ...any) }, op *Op) *Op {
	e, d := NewEncoder(), NewDecoder()
	e.Reset(nil)
	decode := d.Op
	if len(op.More) > 0 {
		e.Batch(op)
		decode = d.Batch
	} else {
		e.Op(op)
	}
	d.Reset(e.Bytes())
	out, err := decode()
	if err != nil {
		t.Fatalf("decode %+v: %v", op, err)
	}
	return out
}

// antiEntropy runs a complete anti-entropy round between replicas i and j.
func (w *testCluster) antiEntropy(i, j int) {
	a, b := w.replicas[i], w.replicas[j]
	stateA, stateB := w.state(i), w.state(j)
	conclude := func(r *Replica, peer State) {
		for c := range peer.Cells.(*MapCells).All() {
			r.Provide(c)
		}
		var lacks []Dot
		for c := range r.cells.(*MapCells).All() {
			if peer.Cells.ByDot(c.Dot) == nil {
				lacks = append(lacks, c.Dot)
			}
		}
		r.Conclude(Known{Clock: peer.Clock, Pending: peer.Pending}, slices.Values(lacks))
	}
	conclude(a, stateB)
	conclude(b, stateA)
}

// converge delivers every op to every replica and checks that all replicas have the
// same cells.
func (w *testCluster) converge() {
	for i := range w.replicas {
		for _, op := range w.ops {
			w.apply(i, op)
		}
	}
	first := slices.Collect(w.replicas[0].cells.(*MapCells).All())
	for i, r := range w.replicas {
		cells := slices.Collect(r.cells.(*MapCells).All())
		if len(cells) != len(first) {
			w.t.Fatalf("replica %d has %d cells, the first one %d", i, len(cells), len(first))
		}
		for n, c := range cells {
			if c.Dot != first[n].Dot {
				w.t.Fatalf("replica %d has %v, the first one %v", i, c.Dot, first[n].Dot)
			}
		}
		if r.PendingLen() > 0 {
			w.t.Fatalf("replica %d waits for %v", i, r.Pending())
		}
	}
}

// restart restarts replica i from its current state or from one of the backups in old.
func (w *testCluster) restart(i int, old []State) {
	s := w.state(i)
	if len(old) > 0 && rapid.Bool().Draw(w.t, "restored") {
		s = old[rapid.IntRange(0, len(old)-1).Draw(w.t, "backup")]
		cells := NewMapCells()
		for c := range s.Cells.(*MapCells).All() {
			cells.Add(c)
		}
		s = State{Cells: cells, Clock: s.Clock.Clone(), Pending: s.Pending}
	}
	w.start(i, s)
}

// A counter's value is the sum of all adds that no reset observed, regardless of
// delivery order and of restarts, even from old backups.
func TestCounterSumsAddsNotReset(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newTestCluster(t, 3)
		type add struct {
			cell  Dot // dot of the first running total that includes this add
			delta int64
			reset bool
		}
		var adds []*add
		// contained returns the adds included in c's running total: those of c's chain
		// up to c.
		contained := func(c *Cell) (out []*add) {
			chain, _ := parseChainPath(c.Path)
			for _, a := range adds {
				if a.cell.Inc == c.Dot.Inc && a.cell.Seq <= c.Dot.Seq && a.cell.Seq >= chain.Seq {
					out = append(out, a)
				}
			}
			return out
		}
		var backups []State
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			i := rapid.IntRange(0, 2).Draw(t, "replica")
			switch rapid.SampledFrom([]string{"add", "add", "add", "reset", "deliver", "deliver", "anti-entropy", "restart", "backup", "twice"}).Draw(t, "what") {
			case "add", "twice":
				for range 2 {
					delta := rapid.Int64Range(-1<<40, 1<<40).Draw(t, "delta")
					if err := w.change(i, func(d *Draft) error { return d.CounterAdd("k", delta) }); err != nil {
						t.Fatal(err)
					}
					adds = append(adds, &add{cell: w.ops[len(w.ops)-1].Dot, delta: delta})
				}
			case "reset":
				newest := map[Inc]*Cell{}
				for c := range w.replicas[i].cells.Ascend("k", "") {
					if c.Path != baselinePath && (newest[c.Dot.Inc] == nil || c.Dot.Seq > newest[c.Dot.Inc].Dot.Seq) {
						newest[c.Dot.Inc] = c
					}
				}
				if err := w.change(i, func(d *Draft) error { return d.CounterReset("k") }); err != nil {
					t.Fatal(err)
				}
				for _, c := range newest {
					for _, a := range contained(c) {
						a.reset = true
					}
				}
			case "deliver":
				w.deliver()
			case "anti-entropy":
				w.antiEntropy(i, (i+1)%3)
			case "backup":
				backups = append(backups, w.state(i))
			case "restart":
				w.restart(i, backups)
			}
		}
		w.converge()
		want := int64(0)
		for _, a := range adds {
			if !a.reset {
				want += a.delta
			}
		}
		for i, r := range w.replicas {
			if got, err := CounterValue(r.cells.Ascend("k", "")); err != nil || got != want {
				t.Fatalf("replica %d counts %d, %v; want %d", i, got, err, want)
			}
		}
	})
}

// A bounded counter is never below its bound on any replica, and converges to the exact
// sum of its increments and decrements.
func TestBoundedCounterKeepsItsBound(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newTestCluster(t, 3)
		bound := rapid.Int64Range(-5, 5).Draw(t, "bound")
		want := bound + 20
		if err := w.change(0, func(d *Draft) error { return d.BoundedCreate("k", bound, want) }); err != nil {
			t.Fatal(err)
		}
		w.apply(1, w.ops[0])
		w.apply(2, w.ops[0])
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			i := rapid.IntRange(0, 2).Draw(t, "replica")
			switch rapid.SampledFrom([]string{"add", "take", "take", "transfer", "deliver", "deliver", "anti-entropy", "restart"}).Draw(t, "what") {
			case "add", "take":
				delta := rapid.Int64Range(-12, 6).Draw(t, "delta")
				before, _, err := BoundedValue(w.replicas[i].cells.Ascend("k", ""))
				if err != nil {
					t.Fatal(err)
				}
				err = w.change(i, func(d *Draft) error { return d.BoundedAdd("k", delta) })
				have := before.Rights[w.replicas[i].inc]
				if refused := delta < 0 && uint64(-delta) > have; refused != (err != nil) {
					t.Fatalf("add %d with a quota of %d: %v", delta, have, err)
				}
				if err == nil {
					want += delta
				}
			case "transfer":
				to := w.replicas[(i+1)%3].inc
				_ = w.change(i, func(d *Draft) error { return d.BoundedTransfer("k", to, uint64(rapid.IntRange(1, 9).Draw(t, "n"))) })
			case "deliver":
				w.deliver()
			case "anti-entropy":
				w.antiEntropy(i, (i+1)%3)
			case "restart":
				w.start(i, w.state(i))
			}
			for i, r := range w.replicas {
				if b, ok, err := BoundedValue(r.cells.Ascend("k", "")); err != nil || !ok || b.Value < bound {
					t.Fatalf("replica %d shows %+v, %v, %v with the bound %d", i, b, ok, err, bound)
				}
			}
		}
		w.converge()
		sum := uint64(0)
		b, _, err := BoundedValue(w.replicas[1].cells.Ascend("k", ""))
		for _, n := range b.Rights {
			sum += n
		}
		if err != nil || b.Value != want || sum != uint64(want-bound) {
			t.Fatalf("final state %+v, %v; want the value %d and a total quota of %d", b, err, want, want-bound)
		}
	})
}

// Batches of set and map edits converge to the result that an observed-remove model
// predicts.
func TestBatchesOfAllTypes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newTestCluster(t, 3)
		// put lists the dots written to each key and path. gone marks the dots that a
		// removal has observed.
		put, gone := map[string][]Dot{}, map[Dot]bool{}
		held := func(i int, key, path string) (dots []Dot) {
			for _, c := range w.replicas[i].cells.ByPath(nil, key, path) {
				dots = append(dots, c.Dot)
			}
			return dots
		}
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			i := rapid.IntRange(0, 2).Draw(t, "replica")
			switch rapid.SampledFrom([]string{"batch", "batch", "batch", "deliver", "deliver", "anti-entropy", "restart"}).Draw(t, "what") {
			case "batch":
				type edit struct {
					key, path string
					add       bool
				}
				var edits []edit
				for range rapid.IntRange(1, 5).Draw(t, "edits") {
					e := edit{add: rapid.IntRange(0, 2).Draw(t, "add") > 0}
					if rapid.Bool().Draw(t, "set") {
						e.key, e.path = rapid.SampledFrom([]string{"s1", "s2"}).Draw(t, "key"), rapid.SampledFrom([]string{"x", "y", "z"}).Draw(t, "element")
					} else {
						e.key, e.path = "m", rapid.SampledFrom([]string{"x", "y"}).Draw(t, "field")
					}
					edits = append(edits, e)
				}
				seen := map[edit][]Dot{}
				for _, e := range edits {
					path := e.path
					if e.key == "m" {
						path, _ = FieldPath(e.path)
					}
					seen[edit{key: e.key, path: e.path}] = held(i, e.key, path)
				}
				before := len(w.ops)
				err := w.change(i, func(d *Draft) error {
					for _, e := range edits {
						var err error
						switch {
						case e.key == "m" && e.add:
							err = d.MapPut(e.key, []string{e.path}, []byte("v"), Lifetime{})
						case e.key == "m":
							_, err = d.MapRemove(e.key, []string{e.path})
						case e.add:
							err = d.SetAdd(e.key, e.path, Lifetime{})
						default:
							_, err = d.SetRemove(e.key, e.path)
						}
						if err != nil {
							return err
						}
					}
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
				if n := len(w.ops) - before; n > 1 {
					t.Fatalf("a batch became %d ops", n)
				}
				for _, dots := range seen {
					for _, d := range dots {
						gone[d] = true
					}
				}
				if len(w.ops) > before {
					op := w.ops[before]
					for _, c := range append(slices.Clone(op.More), op.Cell) {
						if c != nil {
							put[c.Key+"/"+c.Path] = append(put[c.Key+"/"+c.Path], c.Dot)
						}
					}
				}
				// The last edit of each key and path determines whether it has a cell
				// now.
				last := map[string]edit{}
				for _, e := range edits {
					last[e.key+"/"+e.path] = e
				}
				for _, e := range last {
					path := e.path
					if e.key == "m" {
						path, _ = FieldPath(e.path)
					}
					if n := len(held(i, e.key, path)); (n == 1) != e.add || n > 1 {
						t.Fatalf("%d cells at %s of %s after %v", n, e.path, e.key, edits)
					}
				}
			case "deliver":
				w.deliver()
			case "anti-entropy":
				w.antiEntropy(i, (i+1)%3)
			case "restart":
				w.start(i, w.state(i))
			}
		}
		w.converge()
		for place, dots := range put {
			for _, d := range dots {
				if live := w.replicas[1].cells.ByDot(d) != nil; live == gone[d] {
					t.Fatalf("%v at %q: live %v, removed %v", d, place, live, gone[d])
				}
			}
		}
	})
}

// A batch is applied correctly even if some of its dots arrived earlier by anti-entropy
// or were removed by a later op.
func TestBatchWithKnownDots(t *testing.T) {
	a := NewReplica(State{Inc: 1, Cells: NewMapCells(), Clock: NewClock()})
	d := a.Draft(1, allVisible)
	for _, e := range []string{"x", "y", "z"} {
		if err := d.SetAdd("s", e, Lifetime{}); err != nil {
			t.Fatal(err)
		}
	}
	batch := a.Commit(d)[0]
	d = a.Draft(2, allVisible)
	if _, err := d.SetRemove("s", "y"); err != nil {
		t.Fatal(err)
	}
	removal := a.Commit(d)[0]
	shows := func(r *Replica) (out []string) {
		for c := range Elements(r.cells.Ascend("s", "")) {
			out = append(out, c.Path)
		}
		return out
	}
	for name, before := range map[string]func(r *Replica){
		"nothing":            func(*Replica) {},
		"the removal":        func(r *Replica) { r.Apply(removal) },
		"a provisional cell": func(r *Replica) { r.Provide(batch.More[0]) },
		"a part": func(r *Replica) { // one cell of the batch arrives as a separate op
			r.Apply(&Op{Dot: batch.More[0].Dot, Key: "s", Cell: batch.More[0], HLC: 1})
		},
		"a part that is gone": func(r *Replica) {
			r.Apply(&Op{Dot: batch.More[1].Dot, Key: "s", Cell: batch.More[1], HLC: 1})
			r.Apply(removal)
		},
		"itself": func(r *Replica) { r.Apply(batch) },
	} {
		b := NewReplica(State{Inc: 2, Cells: NewMapCells(), Clock: NewClock()})
		before(b)
		b.Apply(recoded(t, batch))
		b.Apply(removal)
		if got := shows(b); !slices.Equal(got, []string{"x", "z"}) || b.PendingLen() > 0 || !b.clock.Equal(a.clock) {
			t.Errorf("after %s: shows %q, waits for %v", name, got, b.Pending())
		}
	}
}

// A batch is atomic and must fit within the limits of one op.
func TestDraftBounds(t *testing.T) {
	r := NewReplica(State{Inc: 1, Cells: NewMapCells(), Clock: NewClock()})
	d := r.Draft(1, allVisible)
	for i := range MaxBatchCells {
		if err := d.SetAdd("s", fmt.Sprint(i), Lifetime{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.SetAdd("s", "one more", Lifetime{}); err == nil {
		t.Error("a batch with too many cells was accepted")
	}
	if r.cells.Len() != 0 || r.Seq() != 0 {
		t.Errorf("a discarded draft left %d cells", r.cells.Len())
	}
	d = r.Draft(1, allVisible)
	if err := d.Put("a", make([]byte, MaxBatchBytes), Lifetime{}); err != nil {
		t.Errorf("one large value: %v", err)
	}
	if err := d.Put("b", []byte("x"), Lifetime{}); err == nil {
		t.Error("a batch with too many bytes was accepted")
	}
}

// If concurrent puts make a field both a value and a nested map, the newest write wins.
func TestFieldsResolvesConflicts(t *testing.T) {
	path := func(fields ...string) string {
		p, err := FieldPath(fields...)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	for _, tt := range []struct {
		cells map[string]HLC
		want  []string
	}{
		{map[string]HLC{path("a"): 1, path("ab"): 1, path("b", "c"): 1}, []string{path("a"), path("b", "c"), path("ab")}},
		{map[string]HLC{path("a"): 2, path("a", "b"): 1, path("c"): 1}, []string{path("a"), path("c")}},
		{map[string]HLC{path("a"): 1, path("a", "b"): 2, path("a", "c"): 1}, []string{path("a", "b"), path("a", "c")}},
		{map[string]HLC{path("a"): 1, path("a", "b"): 3, path("a", "b", "c"): 2, path("a", "d", "e"): 1}, []string{path("a", "b"), path("a", "d", "e")}},
		{map[string]HLC{path("a"): 3, path("a", "b"): 1, path("a", "b", "c"): 2}, []string{path("a")}},
	} {
		var cells []*Cell
		for i, p := range slices.Sorted(maps.Keys(tt.cells)) {
			cells = append(cells, &Cell{Path: p, HLC: tt.cells[p], Kind: KindMap, Dot: Dot{1, uint64(i + 1)}})
		}
		var got []string
		for c := range Fields(slices.Values(cells)) {
			got = append(got, c.Path)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%q: shows %q, want %q", tt.cells, got, tt.want)
		}
	}
	if got := FieldsOf(path("a", "bc")); !slices.Equal(got, []string{"a", "bc"}) {
		t.Errorf("FieldsOf: %q", got)
	}
	for _, bad := range []string{"\x00", "\x02a", "a"} {
		if got := FieldsOf(bad); got != nil {
			t.Errorf("FieldsOf(%q): %q", bad, got)
		}
	}
}

// Arbitrary input is either rejected or decodes to a batch that can be applied
// idempotently.
func FuzzBatch(f *testing.F) {
	r := NewReplica(State{Inc: 1, Cells: NewMapCells(), Clock: NewClock()})
	d := r.Draft(1, allVisible)
	rng := rand.New(rand.NewPCG(1, 1))
	for range 5 {
		if err := d.SetAdd("s", fmt.Sprint(rng.Uint64()), Lifetime{}); err != nil {
			f.Fatal(err)
		}
	}
	e := NewEncoder()
	e.Reset(nil)
	e.Batch(r.Commit(d)[0])
	f.Add(slices.Clone(e.Bytes()))
	f.Fuzz(func(t *testing.T, b []byte) {
		d := NewDecoder()
		d.Reset(b)
		op, err := d.Batch()
		if err != nil {
			return
		}
		other := NewReplica(State{Inc: 2, Cells: NewMapCells(), Clock: NewClock()})
		other.Apply(op)
		if other.Apply(op) {
			t.Error("applying a batch twice reported new dots")
		}
	})
}
