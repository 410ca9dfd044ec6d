package crdt

import (
	"flag"
	"iter"
	"maps"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var (
	allOrders   = flag.Int("orders", 3, "check all delivery orders of all histories of up to this many ops, at most 6")
	plainOrders = flag.Int("plain-orders", 2, "compare with unreduced histories of up to this many ops")
	wholeRounds = flag.Int("whole-rounds", 3, "check anti-entropy rounds of up to this many ops whole, rather than one removed dot at a time")
	allNames    = flag.Bool("all-names", false, "also check 6-op map histories under all replica renamings (64 million histories)")
	someOrder   = flag.Int("histories", 5, "random histories of 6 ops to check for each type, in all delivery orders")
)

// maxEvents is the maximum length of a history. A signature has room for two dots per
// event.
const maxEvents = 6

// An explorer enumerates all histories of one CRDT type with three replicas, up to a
// given number of events. A history records which replica performed each operation and
// which earlier ops it had received. That may be any subset, including later ops
// without earlier ones.
//
// There are up to 3ⁿ·vⁿ·2^(0+1+...+n-1) ways to list n events of v operations,
// each with n! delivery orders: 10¹³ for 6 events of 3 operations. These reductions
// skip most of them without losing coverage:
//
//   - Concurrent events are listed in only one order (inOrder), since neither can
//     observe the other.
//   - Of histories that differ only by a renaming of the replicas, one is checked
//     (isCanonical), provided that the type does not order anything by dot.
//   - Every delivery order has a last op. So it suffices to check, for each set of ops,
//     that every choice of last op gives the same state. By induction, the state after
//     the smaller set does not depend on order.
//   - The effect of ops on a replica depends only on their dots and removals, their
//     signature. Each signature is checked once, whichever type produced it.
//   - An anti-entropy round treats each dot independently, according to whether each
//     side knows it, holds it or has it pending. Rounds with many ops (see
//     -whole-rounds) are therefore checked with one removed dot at a time.
//
// TestReductionLosesNothing validates the reductions against a full enumeration.
type explorer struct {
	t       testing.TB
	m       *typeModel
	events  int
	checked *checkedSignatures
	first   *Op
	h       []event
	ops     []*Op                    // by event; nil if the event changed nothing
	states  [1 << maxEvents]*Replica // by bit set of events: the state after their ops, computed lazily

	histories int
	visit     func() // if not nil, called for each history after the checks
}

func newExplorer(t testing.TB, m *typeModel, events int, checked *checkedSignatures) *explorer {
	x := &explorer{t: t, m: m, events: events, checked: checked}
	x.states[0] = emptyReplica()
	if m.first != nil {
		x.first = change(t, copyOf(x.states[0], 4), 1, m.first)
		x.states[0].Apply(x.first)
	}
	return x
}

// explore checks all histories that extend x.h.
func (x *explorer) explore() {
	n := len(x.h)
	x.h, x.ops = append(x.h, event{}), append(x.ops, nil)
	for by := range 3 {
		for saw := range views(x.h[:n], by) {
			x.h[n] = event{by: by, saw: saw, at: after(x.h, saw)}
			if !inOrder(x.h) {
				continue
			}
			for what := range x.m.verbs {
				x.h[n].what = what
				least := x.m.isCanonical(x.h)
				if !least && n+1 == x.events {
					continue
				}
				x.ops[n] = x.op()
				clear(x.states[1<<n : 2<<n])
				if least {
					x.check()
				}
				if n+1 < x.events {
					x.explore()
				}
			}
		}
	}
	x.h, x.ops = x.h[:n], x.ops[:n]
}

// views yields the sets of earlier events that replica by may have observed: its own
// events and everything they observed, plus any subset of the others.
func views(h []event, by int) iter.Seq[uint16] {
	var must, may uint16
	for j := range h {
		if h[j].by == by {
			must |= h[j].saw | 1<<j
		} else {
			may |= 1 << j
		}
	}
	may &^= must
	return func(yield func(uint16) bool) {
		for some := may; yield(must|some) && some > 0; {
			some = (some - 1) & may
		}
	}
}

func after(h []event, saw uint16) (at HLC) {
	for j := range bits.Len16(saw) {
		if saw&(1<<j) != 0 {
			at = max(at, h[j].at)
		}
	}
	return at + 1
}

// inOrder reports whether the last event is listed as early as possible: no event of a
// higher-numbered replica comes between it and the last event that it observed. Exactly
// one listing of a history satisfies this at every event, the one that always picks the
// lowest replica whose next event observed only events already listed.
func inOrder(h []event) bool {
	last := h[len(h)-1]
	for j := len(h) - 2; j >= 0 && last.saw&(1<<j) == 0; j-- {
		if h[j].by > last.by {
			return false
		}
	}
	return true
}

// isCanonical reports whether h is the smallest of the histories obtained by renaming
// its replicas.
func (m *typeModel) isCanonical(h []event) bool {
	if m.ties && (len(h) < maxEvents || *allNames) {
		return true
	}
	for _, names := range m.renamings {
		if compareRenamed(h, names) < 0 {
			return false
		}
	}
	return true
}

// compareRenamed renames the replicas of h, lists the result in canonical order, and
// compares it with h.
func compareRenamed(h []event, names [3]int) int {
	var written uint16
	var place [maxEvents]int
	for k := range h {
		next := -1
		for i := range h {
			if written&(1<<i) == 0 && h[i].saw&^written == 0 && (next < 0 || names[h[i].by] < names[h[next].by]) {
				next = i
			}
		}
		saw := uint16(0)
		for j := range h {
			if h[next].saw&(1<<j) != 0 {
				saw |= 1 << place[j]
			}
		}
		place[next] = k
		written |= 1 << next
		a, b := names[h[next].by]<<16|h[next].what<<8|int(saw), h[k].by<<16|h[k].what<<8|int(h[k].saw)
		if a != b {
			return a - b
		}
	}
	return 0
}

// op executes the last event and returns its op, or nil if it changed nothing.
func (x *explorer) op() *Op {
	n := len(x.h) - 1
	last := x.h[n]
	r := copyOf(x.state(last.saw), Inc(1+last.by))
	d := r.Draft(last.at+1, allVisible)
	if err := x.m.verbs[last.what](d, n); err != nil {
		x.t.Fatalf("%s: %+v: the last event: %v", x.m.name, x.h, err)
	}
	ops := r.Commit(d)
	if len(ops) == 0 {
		return nil
	}
	return ops[0]
}

// state returns the replica that results from applying the ops of a bit set of events.
func (x *explorer) state(set uint16) *Replica {
	if x.states[set] == nil {
		last := bits.Len16(set) - 1
		x.states[set] = x.state(set &^ (1 << last))
		if x.ops[last] != nil {
			x.states[set] = copyOf(x.states[set], 0)
			x.states[set].Apply(x.ops[last])
		}
	}
	return x.states[set]
}

// check compares the final value with the model, and verifies that every delivery order
// reaches the same state.
func (x *explorer) check() {
	x.histories++
	all := x.state(1<<len(x.h) - 1)
	if got, want := x.m.view(cellsOf(all, orderKey)), x.m.want(x.h); got != want {
		x.t.Fatalf("%s: %+v: shows %q, want %q\n%s", x.m.name, x.h, got, want, state(all))
	}
	var ops signedOps
	for _, op := range x.ops {
		if op != nil {
			ops = append(ops, signedOp{op, signatureOf(op)})
		}
	}
	slices.SortFunc(ops, func(a, b signedOp) int { return int(a.sig>>40) - int(b.sig>>40) })
	if !x.checked.ordered[ops.signature(1<<len(ops)-1)] {
		x.deliver(ops)
	}
	if x.visit != nil {
		x.visit()
	}
}

// deliver checks every subset of ops whose signature is new, smaller subsets first. The
// state must not depend on which op arrives last, and an anti-entropy round between any
// two parts of the subset must produce the same state.
func (x *explorer) deliver(ops signedOps) {
	states := x.subsetStates(ops)
	for set := 1; set < len(states); set++ {
		if p := ops.signature(set); x.checked.ordered[p] {
			continue
		} else {
			x.checked.ordered[p] = true
		}
		for i := range ops {
			if set&(1<<i) == 0 {
				continue
			}
			r := copyOf(states[set&^(1<<i)], 0)
			if r.Apply(ops[i].op); !equalStates(r, states[set]) {
				x.t.Fatalf("%s: %+v: ops %b lead to\n%s, with %d last to\n%s", x.m.name, x.h, set, state(states[set]), i, state(r))
			}
			if r.Apply(ops[i].op) || !equalStates(r, states[set]) {
				x.t.Fatalf("%s: %+v: ops %b, with %d once more, lead to\n%s", x.m.name, x.h, set, i, state(r))
			}
		}
		x.checkRounds(ops.part(set))
	}
}

// subsetStates returns the state after each subset of ops, indexed by bit set.
func (x *explorer) subsetStates(ops signedOps) []*Replica {
	states := make([]*Replica, 1<<len(ops))
	states[0] = x.states[0]
	for set := 1; set < len(states); set++ {
		last := bits.Len(uint(set)) - 1
		states[set] = copyOf(states[set&^(1<<last)], 0)
		states[set].Apply(ops[last].op)
	}
	return states
}

// checkRounds checks anti-entropy between replicas that together hold ops. For many
// ops, it runs once per removed dot, with all other removals stripped.
func (x *explorer) checkRounds(ops signedOps) {
	if len(ops) <= *wholeRounds {
		x.checkSplits(ops)
		return
	}
	var removed uint64
	for _, op := range ops {
		removed |= op.sig & removals
	}
	for ; removed != 0; removed &= removed - 1 {
		x.checkSplits(ops.only(removed & -removed))
	}
}

// checkSplits checks that an anti-entropy round between any two subsets that cover ops
// gives the same state as applying all of ops.
func (x *explorer) checkSplits(ops signedOps) {
	whole := 1<<len(ops) - 1
	if p := ops.signature(whole); x.checked.joined[p] {
		return
	} else {
		x.checked.joined[p] = true
	}
	states := x.subsetStates(ops)
	for a := range states {
		for common := a; ; common = (common - 1) & a {
			b := whole&^a | common
			if r := joined(states[a], states[b]); !equalStates(r, states[whole]) {
				x.t.Fatalf("%s: %+v: an anti-entropy round of %b with %b leads to\n%s, the ops to\n%s", x.m.name, x.h, a, b, state(r), state(states[whole]))
			}
			if common == 0 {
				break
			}
		}
	}
}

// A signature captures the effect of a set of ops on a replica: each op's dot, cell
// count and removals, in ascending dot order.
type signature [maxEvents]uint64

// checkedSignatures records which signatures have been checked.
type checkedSignatures struct {
	ordered map[signature]bool // checked with each op delivered last
	joined  map[signature]bool // checked with an anti-entropy round between any two parts
}

type signedOp struct {
	op  *Op
	sig uint64
}

type signedOps []signedOp

// removals masks the bits of an op's signature that encode its removed dots.
const removals = 1<<38 - 1

func (ops signedOps) part(set int) (out signedOps) {
	for i, op := range ops {
		if set&(1<<i) != 0 {
			out = append(out, op)
		}
	}
	return out
}

// only returns copies of ops that remove nothing except the dot with the given bit.
func (ops signedOps) only(dot uint64) (out signedOps) {
	for _, p := range ops {
		op := *p.op
		op.Removes = nil
		for d := range p.op.Removes.All() {
			if dotBit(d) == dot {
				op.Removes = DotsOf(d)
			}
		}
		out = append(out, signedOp{&op, p.sig&^removals | p.sig&dot})
	}
	return out
}

func (ops signedOps) signature(set int) (p signature) {
	n := 0
	for i := range ops {
		if set&(1<<i) != 0 {
			p[n] = ops[i].sig
			n++
		}
	}
	return p
}

// signatureOf packs op's dot, cell count and removals into 64 bits. There is room for
// 12 dots per replica and 2 dots of the initial op.
func signatureOf(op *Op) uint64 {
	cells := uint64(len(op.More))
	if op.Cell != nil {
		cells++
	}
	p := uint64(op.Dot.Inc)<<44 | op.Dot.Seq<<40 | cells<<38
	if op.Covers.Len() != len(op.More) || op.Dot.Seq > 12 || cells > 2 {
		panic("op does not fit in a signature")
	}
	for d := range op.Removes.All() {
		p |= dotBit(d)
	}
	return p
}

func dotBit(d Dot) uint64 { return 1 << ((uint64(d.Inc)-1)*12 + d.Seq - 1) }

func newCheckedSignatures() *checkedSignatures {
	return &checkedSignatures{make(map[signature]bool), make(map[signature]bool)}
}

// checkRandom checks one random history.
func (x *explorer) checkRandom(rng *rand.Rand) {
	x.h, x.ops = x.h[:0], x.ops[:0]
	clear(x.states[1:])
	for n := range x.events {
		by := rng.IntN(3)
		may := slices.Collect(views(x.h, by))
		saw := may[rng.IntN(len(may))]
		x.h, x.ops = append(x.h, event{by, rng.IntN(len(x.m.verbs)), saw, after(x.h, saw)}), append(x.ops, nil)
		x.ops[n] = x.op()
	}
	x.check()
}

// Check every delivery order of every short history, and of some random longer ones.
func TestAllHistories(t *testing.T) {
	seen := newCheckedSignatures()
	for _, m := range typeModels() {
		t.Run(m.name, func(t *testing.T) {
			start := time.Now()
			orders, joins := len(seen.ordered), len(seen.joined)
			x := newExplorer(t, m, min(*allOrders, maxEvents), seen)
			x.explore()
			t.Logf("%d histories of up to %d ops; %d new sets of ops in all orders, %d in anti-entropy rounds; %v",
				x.histories, x.events, len(seen.ordered)-orders, len(seen.joined)-joins, time.Since(start).Round(time.Millisecond))
			x.events = maxEvents
			rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
			for range *someOrder {
				x.checkRandom(rng)
			}
		})
	}
}

// fewCells implements Cells for a single key as a slice in ComparePaths order. The
// slice is copied on write, so cloning is free.
type fewCells struct{ cells []*Cell }

func (f *fewCells) ByKey(string) []*Cell { return f.cells }

func (f *fewCells) ByPath(cells []*Cell, _, path string) []*Cell {
	for _, c := range f.cells {
		if c.Path == path {
			cells = append(cells, c)
		}
	}
	return cells
}

func (f *fewCells) Last(_, to string, kind Kind) (last *Cell) {
	for _, c := range f.cells {
		if c.Kind == kind && c.Path <= to {
			last = c
		}
	}
	return last
}

func (f *fewCells) Ascend(_, from string) iter.Seq[*Cell] {
	return func(yield func(*Cell) bool) {
		for _, c := range f.cells {
			if c.Path >= from && !yield(c) {
				return
			}
		}
	}
}

func (f *fewCells) Descend(_ string, yield func(*Cell) bool) {
	for _, c := range slices.SortedFunc(slices.Values(f.cells), func(a, b *Cell) int { return b.Compare(a) }) {
		if !yield(c) {
			return
		}
	}
}

func (f *fewCells) Top(string) (top *Cell) {
	for _, c := range f.cells {
		if top == nil || c.Compare(top) > 0 {
			top = c
		}
	}
	return top
}

func (f *fewCells) ByDot(d Dot) *Cell {
	for _, c := range f.cells {
		if c.Dot == d {
			return c
		}
	}
	return nil
}

func (f *fewCells) Add(c *Cell) {
	i, _ := slices.BinarySearchFunc(f.cells, c, ComparePaths)
	cells := make([]*Cell, 0, len(f.cells)+1)
	f.cells = append(append(append(cells, f.cells[:i]...), c), f.cells[i:]...)
}

func (f *fewCells) Remove(c *Cell) {
	i := slices.IndexFunc(f.cells, func(x *Cell) bool { return x.Dot == c.Dot })
	cells := make([]*Cell, 0, len(f.cells)-1)
	f.cells = append(append(cells, f.cells[:i]...), f.cells[i+1:]...)
}

func (f *fewCells) Replace(old, c *Cell) {
	f.Remove(old)
	f.Add(c)
}

func (f *fewCells) Warm(int, func(int) string) {}

func (f *fewCells) Len() int { return len(f.cells) }

func (f *fewCells) All() iter.Seq[*Cell] { return slices.Values(f.cells) }

func emptyReplica() *Replica {
	return NewReplica(State{Cells: &fewCells{}, Clock: NewClock()})
}

// copyOf returns an independent copy of r, which must use fewCells. The copy writes as
// inc and continues after inc's last contiguous dot.
func copyOf(r *Replica, inc Inc) *Replica {
	return &Replica{
		inc: inc, seq: r.clock.Entry(inc).Prefix, cells: &fewCells{r.cells.(*fewCells).cells}, clock: r.clock.Clone(), pending: maps.Clone(r.pending),
		maxChainPath: maxChainPath(inc),
	}
}

// joined returns a copy of r after an anti-entropy round with peer.
func joined(r, peer *Replica) *Replica {
	r = copyOf(r, 0)
	for _, c := range peer.cells.ByKey(orderKey) {
		r.Provide(c)
	}
	r.Conclude(Known{peer.clock, peer.Pending()}, func(yield func(Dot) bool) {
		for _, c := range r.cells.ByKey(orderKey) {
			if peer.cells.ByDot(c.Dot) == nil && !yield(c.Dot) {
				return
			}
		}
	})
	return r
}

func equalStates(a, b *Replica) bool {
	return slices.EqualFunc(a.cells.ByKey(orderKey), b.cells.ByKey(orderKey), func(x, y *Cell) bool { return x.Dot == y.Dot }) &&
		maps.Equal(a.pending, b.pending) && a.clock.Equal(b.clock)
}
