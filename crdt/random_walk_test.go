package crdt

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var typeSteps = flag.Int("type-steps", 10_000, "steps of the random walk over replicas with all types")

// Random walk over replicas that change keys of all types, lose, duplicate and reorder
// ops, leave and rejoin, and restart. Counters must equal the adds that were not reset,
// bounded counters must respect their bounds, and replicas with the same live dots must
// return the same values.
func TestTypesWalk(t *testing.T) {
	seed := tier.Seed(t)
	for i := 0; i < *typeSteps; i += 500 {
		w := newWalk(t, seed+uint64(i))
		for range min(500, *typeSteps-i) {
			w.step()
		}
		w.finish()
	}
}

// A walk holds the replicas of a random walk and a naive model of their counters.
type walk struct {
	t        testing.TB
	rng      *rand.Rand
	replicas []*Replica
	ops      []*Op
	lastInc  Inc
	at       HLC
	adds     []int64              // every delta added to the counter
	brings   map[Dot]map[int]bool // by counter cell: indexes of the adds in its running total
	reset    map[int]bool         // indexes of the adds that a reset observed
	above    int64                // expected distance of the bounded counter from its bound
	shown    map[string]string    // values read earlier, keyed by the set of live dots
}

func newWalk(t testing.TB, seed uint64) *walk {
	w := &walk{t: t, rng: rand.New(rand.NewPCG(seed, 2)), brings: map[Dot]map[int]bool{}, reset: map[int]bool{}, above: 20, shown: map[string]string{}}
	for range 4 {
		w.replicas = append(w.replicas, w.replica())
	}
	first := change(t, w.replicas[0], 1, func(d *Draft) error { return d.BoundedCreate("bounded", -7, 13) })
	for _, r := range w.replicas[1:] {
		r.Apply(first)
	}
	return w
}

func (w *walk) replica() *Replica {
	w.lastInc++
	return newReplica(w.lastInc)
}

func (w *walk) step() {
	i := w.rng.IntN(len(w.replicas))
	r := w.replicas[i]
	switch x := w.rng.IntN(100); {
	case x < 30:
		w.count(r)
	case x < 32:
		w.resetAt(r)
	case x < 45:
		w.bound(r)
	case x < 55:
		w.editOtherTypes(r)
	case x < 88:
		if len(w.ops) > 0 {
			r.Apply(w.ops[max(len(w.ops)-1-w.rng.IntN(30), 0)])
		}
	case x < 96:
		w.reconcile(i)
	case x < 97: // leave after an anti-entropy round, then rejoin empty
		reconcile(r, w.replicas[(i+1)%len(w.replicas)])
		w.replicas[i] = NewReplica(State{Inc: r.Inc(), Seq: r.Seq(), Cells: NewMapCells(), Clock: NewClock()})
	case x < 98: // restart from the current state
		w.lastInc++
		r.Renew(w.lastInc)
	}
	if b, ok, err := BoundedValue(r.Cells().Ascend("bounded", "")); err != nil || ok && b.Value < b.Bound {
		w.t.Fatalf("%+v, %v", b, err)
	}
	if w.rng.IntN(4) == 0 {
		w.checkView(r)
	}
}

// checkView checks that r returns the same values as any earlier replica with the same
// live dots.
func (w *walk) checkView(r *Replica) {
	bounded, _, _ := BoundedValue(cellsOf(r, "bounded"))
	log := ""
	for _, c := range LogEntries(cellsOf(r, "log")) {
		log += string(c.Value)
	}
	register := "none"
	if top := r.Cells().Top("register"); top != nil {
		register = string(top.Value)
	}
	views := fmt.Sprint(w.value(r), bounded, elementsOf(r, "set"), fieldsOf(r, "map"), FlagValue(cellsOf(r, "flag"), KindFlag), log, register)
	digest := fmt.Sprint(liveDots(r))
	if before, ok := w.shown[digest]; ok && before != views {
		w.t.Fatalf("the cells %s are shown as\n%s\nand as\n%s", digest, before, views)
	}
	w.shown[digest] = views
}

func (w *walk) reconcile(i int) {
	other := w.rng.IntN(len(w.replicas))
	if other != i {
		reconcile(w.replicas[i], w.replicas[other])
	}
}

func (w *walk) commit(r *Replica, d *Draft) []*Op {
	ops := r.Commit(d)
	w.ops = append(w.ops, ops...)
	return ops
}

func (w *walk) draft(r *Replica) *Draft {
	w.at += HLC(w.rng.IntN(2))
	return r.Draft(w.at, allVisible)
}

// value returns the counter's value on r.
func (w *walk) value(r *Replica) int64 {
	v, err := CounterValue(r.Cells().Ascend("counter", ""))
	if err != nil {
		w.t.Fatal(err)
	}
	return v
}

func (w *walk) count(r *Replica) {
	before := w.value(r)
	delta := w.rng.Int64N(1<<41) - 1<<40
	d := w.draft(r)
	if err := d.CounterAdd("counter", delta); err != nil {
		w.t.Fatal(err)
	}
	op := w.commit(r, d)[0]
	w.adds = append(w.adds, delta)
	brings := map[int]bool{len(w.adds) - 1: true}
	for d := range op.Removes.All() {
		maps.Copy(brings, w.brings[d])
	}
	w.brings[op.Dot] = brings
	if got := w.value(r); got != before+delta {
		w.t.Fatalf("%d, and then %d added: %d", before, delta, got)
	}
}

func (w *walk) resetAt(r *Replica) {
	d := w.draft(r)
	for c := range r.Cells().Ascend("counter", "") {
		maps.Copy(w.reset, w.brings[c.Dot])
	}
	if err := d.CounterReset("counter"); err != nil {
		w.t.Fatal(err)
	}
	w.commit(r, d)
	if got := w.value(r); got != 0 {
		w.t.Fatalf("after a reset: %d", got)
	}
}

func (w *walk) bound(r *Replica) {
	d := w.draft(r)
	n := w.rng.Int64N(12) - 7
	var err error
	if w.rng.IntN(3) == 0 {
		n = 0
		err = d.BoundedTransfer("bounded", w.replicas[w.rng.IntN(len(w.replicas))].Inc(), uint64(w.rng.IntN(4)))
	} else {
		err = d.BoundedAdd("bounded", n)
	}
	if err != nil { // expected for a transfer to itself, too little quota, or an unknown counter
		return
	}
	w.commit(r, d)
	if w.above += n; w.above < 0 {
		w.t.Fatalf("the counter is %d below its bound", -w.above)
	}
}

// editOtherTypes commits a batch of random changes to the types other than counters.
func (w *walk) editOtherTypes(r *Replica) {
	d := w.draft(r)
	for range 1 + w.rng.IntN(4) {
		var err error
		e := fmt.Sprint("e", w.rng.IntN(5))
		switch w.rng.IntN(7) {
		case 0:
			err = d.SetAdd("set", e, Lifetime{})
		case 1:
			_, err = d.SetRemove("set", e)
		case 2:
			err = ignoreType(d.MapPut("map", []string{e, "x"}[:1+w.rng.IntN(2)], []byte(e), Lifetime{}))
		case 3:
			_, err = d.MapRemove("map", []string{e})
		case 4:
			err = d.FlagSet("flag", KindFlag, w.rng.IntN(2) == 0)
		case 5:
			err = d.LogAppend("log", []byte(e))
		default:
			err = d.Put("register", []byte(e), Lifetime{})
		}
		if err != nil {
			w.t.Fatal(err)
		}
	}
	w.commit(r, d)
}

// finish reconciles all replicas and compares them with the model.
func (w *walk) finish() {
	for range 2 {
		for i := range w.replicas {
			reconcile(w.replicas[i], w.replicas[(i+1)%len(w.replicas)])
		}
	}
	want := int64(0)
	for i, delta := range w.adds {
		if !w.reset[i] {
			want += delta
		}
	}
	for _, r := range w.replicas {
		if got := w.value(r); got != want {
			w.t.Fatalf("the counter is %d, want %d", got, want)
		}
		b, _, err := BoundedValue(r.Cells().Ascend("bounded", ""))
		if err != nil || b.Value-b.Bound != w.above {
			w.t.Fatalf("the bounded counter is %+v, %v; want %d above", b, err, w.above)
		}
		if s := state(r); s != state(w.replicas[0]) {
			w.t.Fatalf("replicas differ:\n%s\n%s", s, state(w.replicas[0]))
		}
	}
}
