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

	"github.com/meshkv/meshkv/internal/tier"
)

var (
	allOrders   = flag.Int("orders", 3, "check all delivery orders of all histories of up to so many ops, at most 6")
	plainOrders = flag.Int("plain-orders", 2, "compare with histories that are not reduced, of up to so many ops")
	sessions    = flag.Int("whole-sessions", 3, "check the sessions of up to so many ops without taking them apart")
	allNames    = flag.Bool("all-names", false, "look at maps with 6 ops under all names of replicas, too: 64 million histories")
	someOrder   = flag.Int("histories", 5, "random histories of 6 ops to check for each type, in all delivery orders")
)

// maxDeeds bounds a history: two dots for each fit into a plot.
const maxDeeds = 6

// An explorer goes through all histories of a type of up to so many deeds by 3 replicas. A history is who did what and had
// received which ops before, in whatever order: also later ones without earlier ones.
//
// There are up to 3ⁿ·vⁿ·2^(0+1+...+n-1) ways to write n deeds of v verbs down, each with n! orders of delivery: 10¹³ for 6 deeds of 3 verbs. Most
// are left out, and nothing is lost:
//
//   - Deeds that did not see each other are written down in one order (inOrder), for neither can tell.
//   - Of histories that differ by the names of the replicas, one is looked at (least), where the type shows the same: that is the
//     case where it orders nothing by dots.
//   - Orders of delivery end in a last op. So it is enough that, for every set of ops, each of them leads to the same state when it comes
//     after all others: what a smaller set leads to does not depend on the order, as that was checked before.
//   - What ops do to a replica depends on their dots and removals alone. So a plot, which is these, is checked once, whatever
//     type it comes from.
//   - A session decides on each dot alone, by whether the two know it, hold it, or wait for it. So of many ops (-whole-sessions) it
//     is checked with the removals of one dot at a time.
//
// TestReductionLosesNothing compares with histories that are written down in all ways, and delivered in all orders.
type explorer struct {
	t     testing.TB
	m     *typeModel
	deeds int
	plots *plots
	first *Op
	h     []deed
	ops   []*Op                   // of each deed, nil if it changed nothing
	held  [1 << maxDeeds]*Replica // by set of deeds: what their ops lead to, made when asked for

	histories int
	visit     func() // what is called for each history besides the checks, or nil
}

func newExplorer(t testing.TB, m *typeModel, deeds int, plots *plots) *explorer {
	x := &explorer{t: t, m: m, deeds: deeds, plots: plots}
	x.held[0] = emptyReplica()
	if m.first != nil {
		x.first = change(t, copyOf(x.held[0], 4), 1, m.first)
		x.held[0].Apply(x.first)
	}
	return x
}

// explore goes through all histories that begin with those deeds that are there.
func (x *explorer) explore() {
	n := len(x.h)
	x.h, x.ops = append(x.h, deed{}), append(x.ops, nil)
	for by := range 3 {
		for saw := range views(x.h[:n], by) {
			x.h[n] = deed{by: by, saw: saw, at: after(x.h, saw)}
			if !inOrder(x.h) {
				continue
			}
			for what := range x.m.verbs {
				x.h[n].what = what
				least := x.m.least(x.h)
				if !least && n+1 == x.deeds {
					continue
				}
				x.ops[n] = x.op()
				clear(x.held[1<<n : 2<<n])
				if least {
					x.check()
				}
				if n+1 < x.deeds {
					x.explore()
				}
			}
		}
	}
	x.h, x.ops = x.h[:n], x.ops[:n]
}

// views are what a replica may have seen of earlier deeds: its own, what it saw before, and any others.
func views(h []deed, by int) iter.Seq[uint16] {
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

func after(h []deed, saw uint16) (at HLC) {
	for j := range bits.Len16(saw) {
		if saw&(1<<j) != 0 {
			at = max(at, h[j].at)
		}
	}
	return at + 1
}

// inOrder reports whether the last deed stands as early as it may: none by a higher replica goes before it without having been seen, or
// one after that. Of all ways to write a history down, one has this at each of its deeds: that which takes, again and
// again, the lowest replica whose next deed has seen nothing that is not written yet.
func inOrder(h []deed) bool {
	last := h[len(h)-1]
	for j := len(h) - 2; j >= 0 && last.saw&(1<<j) == 0; j-- {
		if h[j].by > last.by {
			return false
		}
	}
	return true
}

// least reports whether no renaming of the replicas makes a lower history.
func (m *typeModel) least(h []deed) bool {
	if m.ties && (len(h) < maxDeeds || *allNames) {
		return true
	}
	for _, names := range m.renamings {
		if compareRenamed(h, names) < 0 {
			return false
		}
	}
	return true
}

// compareRenamed compares h under other names, written down in order, with h.
func compareRenamed(h []deed, names [3]int) int {
	var written uint16
	var place [maxDeeds]int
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

// op makes the op of the last deed.
func (x *explorer) op() *Op {
	n := len(x.h) - 1
	last := x.h[n]
	r := copyOf(x.state(last.saw), Inc(1+last.by))
	d := r.Draft(last.at+1, seesAll)
	if err := x.m.verbs[last.what](d, n); err != nil {
		x.t.Fatalf("%s: %+v: the last deed: %v", x.m.name, x.h, err)
	}
	ops := r.Commit(d)
	if len(ops) == 0 {
		return nil
	}
	return ops[0]
}

// state is what the ops of a set of deeds lead to.
func (x *explorer) state(set uint16) *Replica {
	if x.held[set] == nil {
		last := bits.Len16(set) - 1
		x.held[set] = x.state(set &^ (1 << last))
		if x.ops[last] != nil {
			x.held[set] = copyOf(x.held[set], 0)
			x.held[set].Apply(x.ops[last])
		}
	}
	return x.held[set]
}

// check compares what is shown in the end with the model, and sees that the ops lead there in any order.
func (x *explorer) check() {
	x.histories++
	all := x.state(1<<len(x.h) - 1)
	if got, want := x.m.view(cellsOf(all, orderKey)), x.m.want(x.h); got != want {
		x.t.Fatalf("%s: %+v: shows %q, want %q\n%s", x.m.name, x.h, got, want, state(all))
	}
	var ops plottedOps
	for _, op := range x.ops {
		if op != nil {
			ops = append(ops, plotted{op, plotOf(op)})
		}
	}
	slices.SortFunc(ops, func(a, b plotted) int { return int(a.plot>>40) - int(b.plot>>40) })
	if !x.plots.ordered[ops.plot(1<<len(ops)-1)] {
		x.deliver(ops)
	}
	if x.visit != nil {
		x.visit()
	}
}

// deliver checks the plots of every set of these ops, the smaller ones first: whichever op is the last one, it leads to one
// state, and a session of any two parts of the set leads there, too.
func (x *explorer) deliver(ops plottedOps) {
	held := x.lead(ops)
	for set := 1; set < len(held); set++ {
		if p := ops.plot(set); x.plots.ordered[p] {
			continue
		} else {
			x.plots.ordered[p] = true
		}
		for i := range ops {
			if set&(1<<i) == 0 {
				continue
			}
			r := copyOf(held[set&^(1<<i)], 0)
			if r.Apply(ops[i].op); !equalStates(r, held[set]) {
				x.t.Fatalf("%s: %+v: ops %b lead to\n%s, with %d last to\n%s", x.m.name, x.h, set, state(held[set]), i, state(r))
			}
			if r.Apply(ops[i].op) || !equalStates(r, held[set]) {
				x.t.Fatalf("%s: %+v: ops %b, with %d once more, lead to\n%s", x.m.name, x.h, set, i, state(r))
			}
		}
		x.meet(ops.part(set))
	}
}

// lead is what every set of ops leads to.
func (x *explorer) lead(ops plottedOps) []*Replica {
	held := make([]*Replica, 1<<len(ops))
	held[0] = x.held[0]
	for set := 1; set < len(held); set++ {
		last := bits.Len(uint(set)) - 1
		held[set] = copyOf(held[set&^(1<<last)], 0)
		held[set].Apply(ops[last].op)
	}
	return held
}

// meet checks the sessions of replicas that have these ops between them. Those of many ops are taken apart: once for each dot
// that is removed, without the removals of others.
func (x *explorer) meet(ops plottedOps) {
	if len(ops) <= *sessions {
		x.join(ops)
		return
	}
	var removed uint64
	for _, op := range ops {
		removed |= op.plot & removals
	}
	for ; removed != 0; removed &= removed - 1 {
		x.join(ops.only(removed & -removed))
	}
}

// join checks that a session of any two parts that make up these ops leads to what they lead to.
func (x *explorer) join(ops plottedOps) {
	whole := 1<<len(ops) - 1
	if p := ops.plot(whole); x.plots.joined[p] {
		return
	} else {
		x.plots.joined[p] = true
	}
	held := x.lead(ops)
	for a := range held {
		for common := a; ; common = (common - 1) & a {
			b := whole&^a | common
			if r := joined(held[a], held[b]); !equalStates(r, held[whole]) {
				x.t.Fatalf("%s: %+v: a session of %b with %b leads to\n%s, the ops to\n%s", x.m.name, x.h, a, b, state(r), state(held[whole]))
			}
			if common == 0 {
				break
			}
		}
	}
}

// A plot is what ops do to a replica: the dots, cells and removals of each, ascending by dot.
type plot [maxDeeds]uint64

// plots are those that were checked.
type plots struct {
	ordered map[plot]bool // each op comes last
	joined  map[plot]bool // any two parts meet in a session
}

type plotted struct {
	op   *Op
	plot uint64
}

type plottedOps []plotted

// removals is the bits of a plot that say what is removed.
const removals = 1<<38 - 1

func (ops plottedOps) part(set int) (out plottedOps) {
	for i, op := range ops {
		if set&(1<<i) != 0 {
			out = append(out, op)
		}
	}
	return out
}

// only is the ops without their removals, but for that of one dot.
func (ops plottedOps) only(dot uint64) (out plottedOps) {
	for _, p := range ops {
		op := *p.op
		op.Removes = nil
		for d := range p.op.Removes.All() {
			if dotBit(d) == dot {
				op.Removes = DotsOf(d)
			}
		}
		out = append(out, plotted{&op, p.plot&^removals | p.plot&dot})
	}
	return out
}

func (ops plottedOps) plot(set int) (p plot) {
	n := 0
	for i := range ops {
		if set&(1<<i) != 0 {
			p[n] = ops[i].plot
			n++
		}
	}
	return p
}

// plotOf has room for 12 dots of each replica, and 2 of what everybody has seen.
func plotOf(op *Op) uint64 {
	cells := uint64(len(op.More))
	if op.Cell != nil {
		cells++
	}
	p := uint64(op.Dot.Inc)<<44 | op.Dot.Seq<<40 | cells<<38
	if op.Covers.Len() != len(op.More) || op.Dot.Seq > 12 || cells > 2 {
		panic("no room in a plot")
	}
	for d := range op.Removes.All() {
		p |= dotBit(d)
	}
	return p
}

func dotBit(d Dot) uint64 { return 1 << ((uint64(d.Inc)-1)*12 + d.Seq - 1) }

func newPlots() *plots { return &plots{make(map[plot]bool), make(map[plot]bool)} }

// wander goes through one history at random.
func (x *explorer) wander(rng *rand.Rand) {
	x.h, x.ops = x.h[:0], x.ops[:0]
	clear(x.held[1:])
	for n := range x.deeds {
		by := rng.IntN(3)
		may := slices.Collect(views(x.h, by))
		saw := may[rng.IntN(len(may))]
		x.h, x.ops = append(x.h, deed{by, rng.IntN(len(x.m.verbs)), saw, after(x.h, saw)}), append(x.ops, nil)
		x.ops[n] = x.op()
	}
	x.check()
}

// All delivery orders of all histories, and of some longer ones.
func TestAllHistories(t *testing.T) {
	seen := newPlots()
	for _, m := range typeModels() {
		t.Run(m.name, func(t *testing.T) {
			start := time.Now()
			orders, joins := len(seen.ordered), len(seen.joined)
			x := newExplorer(t, m, min(*allOrders, maxDeeds), seen)
			x.explore()
			t.Logf("%d histories of up to %d ops; %d new sets of ops in all orders, %d in sessions; %v",
				x.histories, x.deeds, len(seen.ordered)-orders, len(seen.joined)-joins, time.Since(start).Round(time.Millisecond))
			x.deeds = maxDeeds
			rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
			for range *someOrder {
				x.wander(rng)
			}
		})
	}
}

// fewCells are the cells of one key, ascending by ComparePaths. What was handed out is never changed, so that a copy costs nothing.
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

// copyOf is an independent copy of a replica with fewCells, where inc writes, and has written what is known of it.
func copyOf(r *Replica, inc Inc) *Replica {
	return &Replica{
		inc: inc, seq: r.clock.Entry(inc).Prefix, cells: &fewCells{r.cells.(*fewCells).cells}, clock: r.clock.Clone(), pending: maps.Clone(r.pending),
		chains: aboveChains(inc),
	}
}

// joined is what r holds after a session with peer.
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
