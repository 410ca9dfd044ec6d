package gossip

import (
	"cmp"
	"container/heap"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
)

// This file implements causal delivery. In a causally ordered keyspace, a replica
// applies an op only after it has applied everything that the op's writer had seen in
// the keyspace. The replica's clock is therefore always causally closed: if the clock
// contains a write's dot, it also contains the dots of that write's dependencies. To
// keep ops small, Op.Seen lists only the writer's previous op and the dots that the
// writer has learned since.
//
// Two kinds of data are buffered until their dependencies arrive:
//
//   - Ops that were received out of order.
//   - Cells that were received in an anti-entropy round. Their dots enter the clock
//     together when the round concludes.
//
// Buffered data is not part of the replica. It cannot be read or overwritten, and it is
// neither announced nor forwarded as ops. The sender of an op has therefore always
// applied the op, and can supply its dependencies. Anti-entropy treats a buffered cell
// like a provisional cell in other keyspaces, that is, a cell that the replica holds
// although its dot is not in the clock yet. The buffers are not persisted, which is
// safe because their contents have not been acknowledged.

// causalState holds the extra state of a causally ordered keyspace. The zero value
// means that causal order is off.
type causalState struct {
	on bool

	// Dependency tracking for the next local op.
	incremental bool                  // list only the previous op and what changed since; if false, list the whole clock
	changed     map[crdt.Inc]struct{} // clock entries that changed since the previous local op
	seen        crdt.Dots             // dependencies to attach to the next op

	// Received ops that have not been applied yet.
	ops     map[crdt.Dot]*bufferedOp
	ready   []*bufferedOp               // ops that arrived with all dependencies met, in arrival order
	blocked map[crdt.Inc]bufferedOpHeap // blocked ops, by the writer that they wait for, ordered by the missing sequence number
	// recheck lists the incarnations from which new writes have been applied. Ops in
	// blocked that wait for these incarnations may now be ready.
	recheck []crdt.Inc
	bytes   int
	serial  uint64
	dots    crdt.Dots // dots of the buffered ops; may include some that have been applied since

	buffered cellBuffer
}

// A bufferedOp is a received op that has not been applied yet, usually because a
// dependency is missing.
type bufferedOp struct {
	op         *crdt.Op
	from       *link
	serial     uint64
	missingSeq uint64 // sequence number of the dot that the op is blocked on
}

type bufferedOpHeap []*bufferedOp

func (h bufferedOpHeap) Len() int { return len(h) }
func (h bufferedOpHeap) Less(i, j int) bool {
	return cmp.Or(cmp.Compare(h[i].missingSeq, h[j].missingSeq), cmp.Compare(h[i].serial, h[j].serial)) < 0
}
func (h bufferedOpHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *bufferedOpHeap) Push(x any)   { *h = append(*h, x.(*bufferedOp)) }
func (h *bufferedOpHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return e
}

// A cellBuffer holds cells in arrival order, indexed by dot.
type cellBuffer struct {
	index map[crdt.Dot]int
	cells []*crdt.Cell // removed cells leave a nil entry
}

func (a *cellBuffer) has(d crdt.Dot) bool {
	_, ok := a.index[d]
	return ok
}

func (a *cellBuffer) add(c *crdt.Cell) {
	if len(a.cells) > 2*len(a.index)+64 { // mostly nil entries; compact the slice
		a.takeAll(func(*crdt.Cell) bool { return false })
	}
	if a.index == nil { // the buffer is new, or takeAll has reset it
		a.index = make(map[crdt.Dot]int)
	}
	a.index[c.Dot] = len(a.cells)
	a.cells = append(a.cells, c)
}

// take removes and returns the cell with dot d, or nil if there is none.
func (a *cellBuffer) take(d crdt.Dot) *crdt.Cell {
	i, ok := a.index[d]
	if !ok {
		return nil
	}
	c := a.cells[i]
	a.cells[i] = nil
	delete(a.index, d)
	return c
}

// takeAll removes and returns the cells for which the function match returns true, and
// compacts the buffer.
func (a *cellBuffer) takeAll(match func(*crdt.Cell) bool) (out []*crdt.Cell) {
	kept := a.cells[:0]
	for _, c := range a.cells {
		switch {
		case c == nil:
		case match(c):
			delete(a.index, c.Dot)
			out = append(out, c)
		default:
			a.index[c.Dot] = len(kept)
			kept = append(kept, c)
		}
	}
	clear(a.cells[len(kept):])
	if a.cells = kept; len(kept) == 0 {
		*a = cellBuffer{}
	}
	return out
}

// SetCausal turns causal order on or off. It has no effect on a mirror (a read-only
// replica of a strong keyspace).
//
// Turning causal order on does not hide data that is already visible. The order is
// guaranteed only among ops whose writers had it turned on, and only after all earlier
// writes have reached every replica. Turning causal order off applies all buffered ops
// and cells.
func (r *Replicator) SetCausal(now time.Time, on bool) {
	if r.causal.on == on || r.mirror.origin != 0 {
		return
	}
	r.beginCall(now)
	if on {
		r.causal = causalState{
			on: true, changed: make(map[crdt.Inc]struct{}), ops: make(map[crdt.Dot]*bufferedOp), blocked: make(map[crdt.Inc]bufferedOpHeap),
		}
		return
	}
	was := r.causal
	r.causal = causalState{}
	r.releaseCells(was.buffered.takeAll(func(*crdt.Cell) bool { return true }))
	waiting := slices.SortedFunc(maps.Values(was.ops), func(a, b *bufferedOp) int { return cmp.Compare(a.serial, b.serial) })
	for _, e := range waiting {
		r.applyBuffered(e)
	}
}

// clockChanged records that the clock entries of incs have changed. They become
// dependencies of the next local op, and may unblock buffered ops.
func (c *causalState) clockChanged(incs []crdt.Inc) {
	for _, inc := range incs {
		c.changed[inc] = struct{}{}
		if _, ok := c.blocked[inc]; ok {
			c.recheck = append(c.recheck, inc)
		}
	}
}

// prepareSeen computes the dependencies (Op.Seen) of the next local op. If the
// dependencies exceed crdt.MaxSeen spans, prepareSeen first issues marker ops, which
// change no cell and only carry the excess dependencies.
func (r *Replicator) prepareSeen(now time.Time, at crdt.HLC) {
	c := &r.causal
	if !c.on {
		return
	}
	r.beginCall(now)
	c.seen = r.newDependencies()
	if len(c.seen) <= crdt.MaxSeen {
		return
	}
	for len(c.seen) > crdt.MaxSeen {
		before := r.data.Root()
		seen := c.seen[: crdt.MaxSeen-1 : crdt.MaxSeen-1]
		rest := c.seen[crdt.MaxSeen-1:]
		op := r.replica.Mark(at)
		op.Seen = &seen
		r.processChanges()
		r.noteOps(before, op)
		r.issue([]*crdt.Op{op})
		c.seen = rest.With(crdt.Span{Inc: op.Dot.Inc, Lo: op.Dot.Seq, Hi: op.Dot.Seq})
	}
	c.incremental = true // if the write now fails, the next write depends on these marker ops instead
	clear(c.changed)
	for _, sp := range c.seen {
		c.changed[sp.Inc] = struct{}{}
	}
}

// newDependencies returns the dots that the next local op must list in Op.Seen. For the
// first op, these are all dots in the clock. For a later op, they are the dot of this
// replica's previous op and the clock entries that have changed since that op.
func (r *Replicator) newDependencies() (dots crdt.Dots) {
	c, clock, own := &r.causal, r.replica.Clock(), r.replica.Inc()
	incs := clock.Incs()
	if c.incremental {
		c.changed[own] = struct{}{}
		incs = slices.Sorted(maps.Keys(c.changed))
	}
	for _, inc := range incs {
		if last := r.replica.Seq(); c.incremental && inc == own {
			dots = append(dots, crdt.Span{Inc: own, Lo: last, Hi: last})
		} else {
			dots = append(dots, clock.Entry(inc).Dots(inc)...)
		}
	}
	return dots
}

// attachSeen sets Op.Seen on newly written ops. The first op gets the dependencies
// computed by prepareSeen, and each later op depends on the one before it.
func (c *causalState) attachSeen(ops []*crdt.Op) {
	if !c.on || len(ops) == 0 {
		return
	}
	for _, op := range ops {
		seen := c.seen
		op.Seen = &seen
		c.seen = crdt.Dots{{Inc: op.Dot.Inc, Lo: op.Dot.Seq, Hi: op.Dot.Seq}}
	}
	c.incremental, c.seen = true, nil
	clear(c.changed)
}

// missingDependency returns the dot of a write that must be applied before op. The
// result blocked is false if there is none.
//
// It ignores dependencies on sealed incarnations: writers from which, as all members
// have agreed, no more ops will arrive. Those writes are permanently lost, so waiting
// would block op forever.
func (r *Replicator) missingDependency(op *crdt.Op) (d crdt.Dot, blocked bool) {
	clock := r.replica.Clock()
	if op.Seen == nil || clock.ContainsAll(*op.Seen) {
		return d, false
	}
	for _, sp := range clock.Missing(*op.Seen) {
		if !clock.Entry(sp.Inc).Sealed {
			return crdt.Dot{Inc: sp.Inc, Seq: sp.Hi}, true
		}
	}
	return d, false
}

// receiveCausal buffers an op that arrived on l in a causally ordered keyspace. Deliver
// applies it later.
func (r *Replicator) receiveCausal(l *link, op *crdt.Op) {
	c, o := &r.causal, r.tree.touch(op.Dot.Inc)
	if c.ops[op.Dot] != nil || r.replica.Clock().Contains(op.Dot) && r.replica.Clock().ContainsAll(op.Covers) {
		r.stats.OpsDuplicate++
		r.noteDuplicate(l, o)
		return
	}
	r.noteDelivered(l, o)
	bytes := outbox.OpBytes(op)
	d, blocked := r.missingDependency(op)
	// An op whose dependencies are met is exempt from the buffer limits, because that
	// op is applied next and may unblock buffered ops.
	if blocked && (len(c.ops) >= r.cfg.Limits.EarlyOps || c.bytes+bytes > r.cfg.Limits.EarlyBytes) {
		r.stats.DropEarly++
		l.rounds.Hasten(r.nowNs)
		r.requestRound(l, rounds.Graft, 0)
		return
	}
	c.serial++
	c.bytes += bytes
	e := &bufferedOp{op: op, from: l, serial: c.serial}
	c.ops[op.Dot] = e
	c.dots = r.replica.Clock().Missing(c.dots).With(crdt.Span{Inc: op.Dot.Inc, Lo: op.Dot.Seq, Hi: op.Dot.Seq}).Union(op.Covers)
	if !blocked {
		c.ready = append(c.ready, e)
		return
	}
	r.stats.OpsEarly++
	c.block(e, d)
	// The sender has the missing dependencies, so request them from it. Large gaps are
	// left to anti-entropy.
	if missing := r.notReceived(*op.Seen); len(missing) > 0 && len(missing) <= r.cfg.Limits.IHaveSpans && l.round == nil {
		r.expect(l, missing, false)
	}
}

// block parks e until the dot d has been applied.
func (c *causalState) block(e *bufferedOp, d crdt.Dot) {
	e.missingSeq = d.Seq
	h := c.blocked[d.Inc]
	heap.Push(&h, e)
	c.blocked[d.Inc] = h
}

// notReceived returns the subset of dots that are neither in the clock nor covered by a
// buffered op.
func (r *Replicator) notReceived(dots crdt.Dots) crdt.Dots {
	missing := r.replica.Clock().Missing(dots)
	if len(missing) == 0 || len(r.causal.ops) == 0 {
		return missing
	}
	return dotset.Minus(missing, r.causal.dots)
}

// Deliver applies the next buffered op whose dependencies are met, and reports whether
// it applied one. After every Step, Tick and Agree, call Deliver until it returns
// false, and consume Changes between the calls so that storage and watchers also see
// the ops in causal order.
func (r *Replicator) Deliver(now time.Time) (delivered bool) {
	if !r.Deliverable() {
		return false
	}
	r.beginCall(now)
	c := &r.causal
	for {
		e := c.next(r.replica.Clock())
		if e == nil {
			return false
		}
		if d, blocked := r.missingDependency(e.op); blocked {
			c.block(e, d)
			continue
		}
		delete(c.ops, e.op.Dot)
		c.bytes -= outbox.OpBytes(e.op)
		if r.applyBuffered(e) {
			return true
		}
	}
}

// Deliverable reports whether Deliver may have an op to apply.
func (r *Replicator) Deliverable() bool { return len(r.causal.ready)+len(r.causal.recheck) > 0 }

// next removes and returns a buffered op that is no longer blocked, or nil if there is
// none. The op may still have other missing dependencies.
func (c *causalState) next(clock *crdt.Clock) (e *bufferedOp) {
	if len(c.ready) > 0 {
		e, c.ready[0] = c.ready[0], nil
		if c.ready = c.ready[1:]; len(c.ready) == 0 {
			c.ready = nil
		}
		return e
	}
	for len(c.recheck) > 0 {
		inc := c.recheck[0]
		h := c.blocked[inc]
		if len(h) > 0 && (clock.Contains(crdt.Dot{Inc: inc, Seq: h[0].missingSeq}) || clock.Entry(inc).Sealed) {
			e = heap.Pop(&h).(*bufferedOp)
			c.blocked[inc] = h
			return e
		}
		if len(h) == 0 {
			delete(c.blocked, inc)
		}
		if c.recheck = c.recheck[1:]; len(c.recheck) == 0 {
			c.recheck = nil
		}
	}
	return nil
}

// applyBuffered applies a buffered op and forwards it to peers. It reports whether the
// op was new.
func (r *Replicator) applyBuffered(e *bufferedOp) (fresh bool) {
	before := r.data.Root()
	if !r.apply(e.op) {
		return false // anti-entropy delivered the write first
	}
	r.processChanges()
	r.noteOps(before, e.op)
	r.noteLag(e.op.Dot.Inc, e.op.HLC)
	r.broadcast(e.from, e.op)
	return true
}

// bufferCell holds a cell received through anti-entropy until its dot enters the clock.
// It reports whether the cell was new.
func (r *Replicator) bufferCell(c *crdt.Cell) (taken bool) {
	rep := r.replica
	if rep.Clock().Contains(c.Dot) || rep.IsPending(c.Dot) || rep.Cells().ByDot(c.Dot) != nil || r.causal.buffered.has(c.Dot) {
		return false
	}
	r.causal.buffered.add(c)
	r.data.Insert(c)
	for _, l := range r.sortedLinks {
		if l.round != nil {
			l.round.core.Added(c.Dot)
		}
	}
	return true
}

// BufferedCells returns the number of cells that were received but are held back to
// preserve causal order. These cells are included in [Replicator.Survey], but do not
// appear in Changes until they are added to the replica.
func (r *Replicator) BufferedCells() int { return len(r.causal.buffered.index) }

// BufferedDots returns the dots of the ops and cells that are held back to preserve causal order.
func (r *Replicator) BufferedDots() crdt.Dots {
	dots := slices.Collect(maps.Keys(r.causal.buffered.index))
	return crdt.DotsOf(slices.AppendSeq(dots, maps.Keys(r.causal.ops))...)
}

// AwaitsDependencies reports whether a linked peer may still send writes that buffered
// cells depend on. Peers without a link are not considered. See
// docs/reference/corner-cases.md for how that limits the guarantee.
func (r *Replicator) AwaitsDependencies() bool {
	return len(r.causal.buffered.index) > 0 && slices.ContainsFunc(r.sortedLinks, func(l *link) bool {
		return !l.summaries.Heard() || l.summaries.Unequal() > 0 || l.rounds.Needs() || l.round != nil
	})
}

// discardBuffered drops and returns the buffered cell with dot d, or nil if there is
// none.
func (r *Replicator) discardBuffered(d crdt.Dot) (c *crdt.Cell) {
	if c = r.causal.buffered.take(d); c != nil {
		r.data.Remove(c)
	}
	return c
}

// resolveBuffered updates the cells that are held back for causal order, before op is
// applied. A cell that op itself writes is moved into the replica. A cell that op
// removes or supersedes is discarded.
func (r *Replicator) resolveBuffered(op *crdt.Op) {
	a := &r.causal.buffered
	if len(a.index) == 0 {
		return
	}
	for _, c := range append(slices.Clip(op.More), op.Cell) {
		if c != nil && a.has(c.Dot) {
			r.releaseCells([]*crdt.Cell{a.take(c.Dot)})
		}
	}
	for _, dots := range [2]crdt.Dots{op.Covers, op.Removes} {
		for d := range dots.All() {
			r.discardBuffered(d)
		}
	}
}

// releaseCells moves cells that were held back for causal order into the replica.
//
// The Merkle tree and the running anti-entropy rounds already learned of these cells
// when they arrived. To keep processChanges from reporting the cells a second time,
// releaseCells advances r.added past them.
func (r *Replicator) releaseCells(cells []*crdt.Cell) {
	for _, c := range cells {
		if !r.replica.Provide(c) {
			r.data.Remove(c)
		}
	}
	r.added = len(r.replica.Changes().Added)
}

// concludeBuffered handles the cells that were held back for causal order when an
// anti-entropy round ends. It discards the cells listed in drops, which the peer has
// deleted. It adds the other cells to the replica if the peer has seen their dots. The
// caller must call the replica's Conclude next.
func (r *Replicator) concludeBuffered(known crdt.Known, drops []crdt.Dot) {
	if len(r.causal.buffered.index) == 0 {
		return
	}
	for _, d := range drops {
		if c := r.discardBuffered(d); c != nil && known.Clock.Retired(d.Inc) && !known.Pending.Contains(d) {
			ch := r.replica.Changes()
			ch.Rejected = append(ch.Rejected, c)
		}
	}
	r.releaseCells(r.causal.buffered.takeAll(func(c *crdt.Cell) bool { return known.Has(c.Dot) }))
}

// authors implements crdt.Authors over both the replica's cells and the cells that are
// held back for causal order. A held-back cell is treated as if the replica had it, but
// had not yet marked it as seen in the clock.
type authors struct {
	live     crdt.Authors
	buffered map[crdt.Inc][]crdt.Dot
}

func (r *Replicator) authors(a crdt.Authors) crdt.Authors {
	if len(r.causal.buffered.index) == 0 {
		return a
	}
	all := authors{a, make(map[crdt.Inc][]crdt.Dot)}
	for d := range r.causal.buffered.index {
		all.buffered[d.Inc] = append(all.buffered[d.Inc], d)
	}
	return all
}

// Authors implements crdt.Authors.
func (a authors) Authors() []crdt.Inc {
	incs := a.live.Authors()
	for inc := range a.buffered {
		if !a.live.HasCells(inc) {
			incs = append(incs, inc)
		}
	}
	return incs
}

// HasCells implements crdt.Authors.
func (a authors) HasCells(inc crdt.Inc) bool { return len(a.buffered[inc]) > 0 || a.live.HasCells(inc) }

// DotsOf implements crdt.Authors.
func (a authors) DotsOf(inc crdt.Inc) []crdt.Dot {
	return append(slices.Clone(a.live.DotsOf(inc)), a.buffered[inc]...)
}
