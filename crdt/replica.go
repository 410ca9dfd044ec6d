package crdt

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
)

// Errors returned by local writes. The replica is unchanged after any of them.
var (
	ErrKeySize   = errors.New("key must be 1 to 1024 bytes")
	ErrPathSize  = errors.New("path must be at most 1024 bytes")
	ErrValueSize = errors.New("value is too large")
)

// A Replica is one node's copy of a keyspace. Its state consists of three sets:
//
//   - S, the live cells;
//   - C, the clock: the dots of all ops that the replica has seen;
//   - D, the pending removals: dots that an op removed before the op that created them
//     arrived.
//
// S ∩ D and D ∩ C are always empty. A live cell whose dot is not in C is
// provisional: it arrived in an anti-entropy round that has not concluded.
//
// A Replica is not safe for concurrent use.
type Replica struct {
	inc Inc
	seq uint64
	// startSeq is the value of seq when the replica was created. If the node left the
	// keyspace and joined it again, the replica may be missing the node's own writes up
	// to this sequence number.
	startSeq  uint64
	cells     Cells
	clock     *Clock
	pending   map[Dot]struct{}
	changes   Changes
	annotated bool // the replica has or had an annotation

	pendingPeak int // highest length of pending since the map was allocated

	draft        Draft   // the current draft, reused by each call to Draft
	replacedBuf  []*Cell // reusable buffer for the cells that Put replaces
	maxChainPath string  // upper bound on the paths of this writer's counter totals; cached for currentChainPath
}

// State is the persisted state from which a replica resumes. Cells, Clock and Pending
// must have been stored atomically. Seq is the last sequence number that Inc issued in
// this keyspace.
type State struct {
	Inc     Inc
	Seq     uint64
	Cells   Cells
	Clock   *Clock
	Pending Dots
	// Annotated must be true if Cells contains an annotation (see [FlagAnnotation]).
	Annotated bool
}

// NewReplica returns a replica that resumes from s. It takes ownership of s.Cells and
// s.Clock.
func NewReplica(s State) *Replica {
	r := &Replica{inc: s.Inc, seq: s.Seq, startSeq: s.Seq, cells: s.Cells, clock: s.Clock, annotated: s.Annotated, pending: make(map[Dot]struct{})}
	for d := range s.Pending.All() {
		r.pending[d] = struct{}{}
	}
	r.maxChainPath = maxChainPath(r.inc)
	return r
}

// Inc returns the incarnation under which this replica issues dots.
func (r *Replica) Inc() Inc { return r.inc }

// Renew makes the replica use inc as the writer ID of its future writes. inc must never
// have been used before. Renew is needed, for example, if another process turns out to
// be writing under the current ID.
func (r *Replica) Renew(inc Inc) {
	r.inc, r.seq, r.startSeq = inc, 0, 0
	r.maxChainPath = maxChainPath(inc)
}

// Seq returns the last sequence number that this replica issued.
func (r *Replica) Seq() uint64 { return r.seq }

// Cells returns the live cells. The caller must not modify them.
func (r *Replica) Cells() Cells { return r.cells }

// Clock returns the replica's clock. The caller must not modify it.
func (r *Replica) Clock() *Clock { return r.clock }

// Pending returns a copy of the pending removals: the dots that were removed before
// their own op arrived.
func (r *Replica) Pending() Dots {
	return DotsOf(slices.SortedFunc(maps.Keys(r.pending), Dot.Compare)...)
}

// PendingLen returns the number of pending removals.
func (r *Replica) PendingLen() int { return len(r.pending) }

// IsPending reports whether d was removed by an op while its own op has not arrived
// yet.
func (r *Replica) IsPending(d Dot) bool {
	_, ok := r.pending[d]
	return ok
}

// Annotated reports whether the replica has, or has had, an annotation.
func (r *Replica) Annotated() bool { return r.annotated }

// Changes returns the modifications accumulated since the caller last called
// [Changes.Reset].
func (r *Replica) Changes() *Changes { return &r.changes }

// A Write describes the cell that [Replica.Put] creates.
type Write struct {
	Key, Path string
	Kind      Kind
	Flags     Flags
	Expires   int64 // expiry time in Unix milliseconds; 0 means never
	Value     []byte
	HLC       HLC

	cell *Cell // the packed cell, if Prepare was called
}

// Prepare allocates and fills the cell ahead of Put, so that the copying can happen
// outside the replica's lock. Afterwards only w.HLC may be changed, and w may be passed
// to Put only once.
func (w *Write) Prepare() { w.cell = w.pack() }

func (w *Write) pack() *Cell {
	return Cell{Key: w.Key, Path: w.Path, Kind: w.Kind, Flags: w.Flags, Expires: w.Expires, Value: w.Value}.Pack()
}

// Put adds a cell and removes every local cell with the same key and path. That
// includes hidden cells and cells from an unfinished anti-entropy round (provisional
// cells). The exception is an ephemeral set element, which coexists with those of other
// writers. Put returns the ops to replicate, in order. There is only one op, unless more
// than MaxRemoves cells are removed. The key, path and value are copied.
func (r *Replica) Put(w Write) ([]*Op, error) {
	switch {
	case len(w.Key) == 0 || len(w.Key) > MaxKeyBytes:
		return nil, ErrKeySize
	case len(w.Path) > MaxKeyBytes:
		return nil, ErrPathSize
	case len(w.Value) > MaxValueBytes:
		return nil, fmt.Errorf("%w: got %d bytes, at most %d are allowed", ErrValueSize, len(w.Value), MaxValueBytes)
	}
	var one struct { // one allocation for everything that a typical Put returns
		op      Op
		removes [1]Span
		ops     [1]*Op
	}
	ops := one.ops[:0]
	seen := r.cells.ByPath(r.replacedBuf[:0], w.Key, w.Path)
	if w.Path != "" { // a set element may have the same path as an annotation
		seen = replacedBy(r.inc, w.Kind, w.Flags, slices.DeleteFunc(seen, (*Cell).Annotation))
	}
	if len(seen) > MaxRemoves {
		dots := dotsOf(seen, nil)
		for len(dots) > MaxRemoves {
			ops = append(ops, r.removal(w.Key, dots[:MaxRemoves], w.HLC))
			dots = dots[MaxRemoves:]
		}
		one.op.Removes = DotsOf(dots...)
	} else {
		one.op.Removes = spansOf(seen, &one.removes)
	}
	r.replacedBuf = resetSlice(seen)
	d := r.nextDot()
	cell := w.cell
	if cell == nil {
		cell = w.pack()
	}
	cell.Dot, cell.HLC = d, w.HLC
	one.op.Dot, one.op.Key, one.op.HLC, one.op.Cell = d, cell.Key, w.HLC, cell
	r.Apply(&one.op)
	return append(ops, &one.op), nil
}

// Delete removes every local cell of key, including hidden cells and cells from an
// unfinished anti-entropy round (provisional cells). It returns the ops to replicate,
// or no ops if the key had no cells.
func (r *Replica) Delete(key string, at HLC) []*Op {
	return r.remove(key, dotsOf(r.cells.ByKey(key), r.deletable), at)
}

// Remove removes the live cells with the given dots, which may belong to different
// keys, and returns the ops to replicate. It is used to garbage-collect expired values,
// and ephemeral values whose writer has exited.
func (r *Replica) Remove(dots []Dot, at HLC) []*Op {
	live := make([]Dot, 0, len(dots))
	for _, d := range dots {
		if r.cells.ByDot(d) != nil {
			live = append(live, d)
		}
	}
	return r.remove("", live, at)
}

func (r *Replica) remove(key string, dots []Dot, at HLC) (ops []*Op) {
	for len(dots) > 0 {
		n := min(len(dots), MaxRemoves)
		ops = append(ops, r.removal(key, dots[:n], at))
		dots = dots[n:]
	}
	return ops
}

// Again writes the live cell with dot d a second time, with unchanged contents but
// under the replica's current writer ID (incarnation). It returns the op to replicate,
// or nil if there is no such cell. The key's other cells are not affected.
func (r *Replica) Again(d Dot) *Op {
	c := r.cells.ByDot(d)
	if c == nil {
		return nil
	}
	again := *c
	if c.Kind == KindBounded {
		again.Path = r.rewrittenRowPath(c)
	} else if c.Kind == KindCounter && c.Annotation() {
		again.Path = r.rebasedPath(c)
	}
	cell := again.Pack()
	cell.Dot = r.nextDot()
	op := &Op{Dot: cell.Dot, Key: cell.Key, HLC: cell.HLC, Removes: Dots{{d.Inc, d.Seq, d.Seq}}, Cell: cell}
	r.Apply(op)
	return op
}

// Mark issues an op that changes no cell. Such an op serves to carry metadata, such as
// [Op.Seen].
func (r *Replica) Mark(at HLC) *Op { return r.removal("", nil, at) }

func (r *Replica) removal(key string, dots []Dot, at HLC) *Op {
	op := &Op{Dot: r.nextDot(), Key: key, HLC: at, Removes: DotsOf(dots...)}
	r.Apply(op)
	return op
}

func (r *Replica) nextDot() Dot {
	r.seq++
	return Dot{r.inc, r.seq}
}

// dotsOf returns the sorted dots of the cells for which the function match returns
// true. If match is nil, all cells are selected.
func dotsOf(cells []*Cell, match func(*Cell) bool) []Dot {
	dots := make([]Dot, 0, len(cells))
	for _, c := range cells {
		if match == nil || match(c) {
			dots = append(dots, c.Dot)
		}
	}
	slices.SortFunc(dots, Dot.Compare)
	return dots
}

// spansOf returns the dots of cells as a set. In the common case of a single cell, it
// uses buf instead of allocating.
func spansOf(cells []*Cell, buf *[1]Span) Dots {
	if len(cells) == 0 {
		return nil
	}
	spans := slices.Grow(buf[:0], len(cells))
	for _, c := range cells {
		spans = append(spans, Span{c.Dot.Inc, c.Dot.Seq, c.Dot.Seq})
	}
	slices.SortFunc(spans, Span.compareLo)
	set := Dots(spans[:0]) // merges adjacent spans in place
	for _, sp := range spans {
		set = set.push(sp)
	}
	if len(set) <= len(spans)/2 { // an op may stay queued for long, and spare capacity does not count toward its size
		return slices.Clone(set)
	}
	return set
}

// resetSlice empties cells for reuse. It returns nil for a large slice, so that its
// memory is released.
func resetSlice(cells []*Cell) []*Cell {
	if cap(cells) > 64 {
		return nil
	}
	clear(cells[:cap(cells)])
	return cells[:0]
}

// Apply applies a local or remote op and reports whether it contained any new dot. Ops
// may be applied in any order and any number of times.
//
// With S, C and D as defined at [Replica], the rule is:
//
//   - If the op's dot and all covered dots are in C, ignore the op. Otherwise add them
//     to C.
//   - Drop each removed dot from S, and add it to D if it is not in C.
//   - Drop the covered dots that carry no cell from S and D.
//   - Add each of the op's cells to S if its dot is new, unless the dot is in D. In
//     that case the cell was removed before it arrived, and the dot leaves D.
func (r *Replica) Apply(op *Op) (fresh bool) {
	dotIsNew := !r.clock.Contains(op.Dot)
	if !dotIsNew && r.clock.ContainsAll(op.Covers) {
		return false
	}
	defer r.changes.attribute(op, len(r.changes.Added), len(r.changes.Removed))
	more := r.unknownCells(op.More)
	r.addToClock(Span{op.Dot.Inc, op.Dot.Seq, op.Dot.Seq})
	if len(op.Covers) > 0 {
		r.changes.Clock = append(r.changes.Clock, r.clock.AddAll(op.Covers)...)
	}
	// Add the new cell before dropping the cells that it replaces, so that a concurrent
	// reader never sees the key without a value. The order makes no other difference,
	// because no op removes its own dot.
	born := dotIsNew && op.Cell != nil && !r.IsPending(op.Dot)
	if born && r.cells.ByDot(op.Dot) == nil { // the cell may already be here if an unfinished anti-entropy round delivered it
		r.addCell(op.Cell, op.Removes)
	}
	for cells := range slices.Chunk(more, prefetchCells) {
		if op.Dot.Inc != r.inc { // the keys of a local batch are in the CPU cache, because its draft has read them
			r.cells.Warm(len(cells), func(i int) string { return cells[i].Key })
		}
		for _, c := range cells {
			if !r.IsPending(c.Dot) && r.cells.ByDot(c.Dot) == nil {
				r.addCell(c, op.Removes)
			}
		}
	}
	if r.annotated {
		r.dropValuesFirst(op.Removes)
	}
	for d := range op.Removes.All() {
		r.dropCell(d)
		if !r.clock.Contains(d) {
			r.addPending(d)
		}
	}
	rest := op.More
	for d := range op.Covers.All() {
		for len(rest) > 0 && rest[0].Dot.Compare(d) < 0 {
			rest = rest[1:]
		}
		switch {
		case d == op.Dot:
		case len(rest) > 0 && rest[0].Dot == d: // d is the dot of a cell in this batch; keep the cell unless its removal was pending
			if r.clearPending(d) {
				r.dropCell(d)
			}
		default:
			r.dropCell(d)
			r.clearPending(d)
		}
	}
	if r.clearPending(op.Dot) { // another op removed this cell before this op arrived
		r.dropCell(op.Dot)
	}
	return true
}

// dropValuesFirst drops the cells in removes that are not annotations. If an expiry
// cell went first, a concurrent reader could see the value that it has hidden.
func (r *Replica) dropValuesFirst(removes Dots) {
	for d := range removes.All() {
		if !r.cells.ByDot(d).Annotation() {
			r.dropCell(d)
		}
	}
}

// unknownCells returns the cells whose dots are not in the clock. Usually that is all
// of them, and the slice is returned without copying.
func (r *Replica) unknownCells(cells []*Cell) []*Cell {
	known := func(c *Cell) bool { return r.clock.Contains(c.Dot) }
	if !slices.ContainsFunc(cells, known) {
		return cells
	}
	return slices.DeleteFunc(slices.Clone(cells), known)
}

// Provide adds a cell that a peer sent during an anti-entropy round, and reports
// whether it was added. The cell is ignored if the replica has already seen it or has a
// pending removal for it. An added cell is readable at once, but is provisional: its
// dot enters the clock later, normally in Conclude.
func (r *Replica) Provide(c *Cell) (taken bool) {
	if r.clock.Contains(c.Dot) || r.IsPending(c.Dot) || r.cells.ByDot(c.Dot) != nil {
		return false
	}
	r.addCell(c, nil)
	return true
}

// Known holds a peer's clock and pending removals at the start of an anti-entropy
// round. Both must be captured atomically with the peer's live cells.
type Known struct {
	Clock   *Clock
	Pending Dots
}

// Has reports whether d is in the peer's clock or among its pending removals.
func (k Known) Has(d Dot) bool { return k.Clock.Contains(d) || k.Pending.Contains(d) }

// Conclude completes an anti-entropy round in one atomic step:
//   - It drops the local cells that the peer has deleted, that is, those that the peer
//     had seen but no longer held.
//   - It merges the peer's clock and pending removals.
//   - It resolves the pending removals whose dots are now in the clock.
//
// The iterator lacks yields dots for which the peer had no live cell at the start of
// the round. It must yield the dot of every local cell that the peer has deleted. It
// may also yield dots that the peer has never seen or that are not live here; those are
// ignored.
func (r *Replica) Conclude(peer Known, lacks iter.Seq[Dot]) {
	for d := range lacks {
		if peer.Has(d) {
			r.dropForPeer(peer, d)
		}
	}
	changed := r.clock.Merge(peer.Clock)
	r.changes.Clock = append(r.changes.Clock, changed...)
	for d := range peer.Pending.All() {
		if !r.clock.Contains(d) {
			r.addPending(d)
		}
	}
	r.purgePending()
}

// purgePending cleans up the pending removals, which are deletes that arrived before
// the write that they delete. A removal stops waiting once that write is in the clock,
// or once the write can no longer arrive because its writer is sealed (declared final).
func (r *Replica) purgePending() {
	for _, d := range slices.SortedFunc(maps.Keys(r.pending), Dot.Compare) {
		if r.clock.Contains(d) || r.clock.Entry(d.Inc).Sealed {
			r.addToClock(Span{d.Inc, d.Seq, d.Seq})
			r.clearPending(d)
			r.dropCell(d)
		}
	}
}

// dropForPeer drops the cell with dot d because the peer has deleted it. If the cell's
// writer is so old that the peer no longer tracks it (see [Clock.Retired]), the peer
// may never have received the cell. The cell is then also reported as lost, in
// Changes.Rejected.
func (r *Replica) dropForPeer(peer Known, d Dot) {
	c := r.cells.ByDot(d)
	if c == nil {
		return
	}
	r.dropCell(d)
	if peer.Clock.Retired(d.Inc) && !peer.Pending.Contains(d) {
		r.changes.Rejected = append(r.changes.Rejected, c)
	}
}

// Close records that inc will not write again, and reports whether that changed the
// clock.
func (r *Replica) Close(inc Inc) (changed bool) {
	if !r.clock.Close(inc) {
		return false
	}
	r.changes.Clock = append(r.changes.Clock, inc)
	return true
}

// addToClock adds the dots of sp to the clock and records the change.
func (r *Replica) addToClock(sp Span) {
	if r.clock.Add(sp) {
		r.changes.Clock = append(r.changes.Clock, sp.Inc)
	}
}

// addCell adds c to the live cells. The argument removes lists the cells that the same
// op removes. If one of them has the same key as c, addCell swaps it for c in one
// atomic step.
func (r *Replica) addCell(c *Cell, removes Dots) {
	r.changes.Added = append(r.changes.Added, c)
	if old := r.findReplaced(c.Key, removes); old != nil {
		r.cells.Replace(old, c)
		r.changes.Removed = append(r.changes.Removed, old)
	} else {
		r.cells.Add(c)
	}
	r.annotated = r.annotated || c.Annotation()
}

// findReplaced returns a cell of key whose dot is in the set removes, or nil. It
// examines only one candidate, even if a batch removes many dots, so it may miss a
// match.
func (r *Replica) findReplaced(key string, removes Dots) (old *Cell) {
	switch {
	case len(removes) == 0:
		return nil
	case len(removes) == 1 && removes[0].Lo == removes[0].Hi:
		old = r.cells.ByDot(Dot{removes[0].Inc, removes[0].Lo})
	default:
		old = r.cells.Top(key)
	}
	if old == nil || old.Key != key || !removes.Contains(old.Dot) {
		return nil
	}
	return old
}

// dropCell removes the live cell with dot d, if there is one, and records the change.
func (r *Replica) dropCell(d Dot) {
	if c := r.cells.ByDot(d); c != nil {
		r.cells.Remove(c)
		r.changes.Removed = append(r.changes.Removed, c)
	}
}

// addPending records that the write d was deleted before it arrived. If d's writer is
// sealed (its set of writes is final), d will never arrive, so it is marked as seen in
// the clock instead.
func (r *Replica) addPending(d Dot) {
	if r.clock.Entry(d.Inc).Sealed {
		r.addToClock(Span{d.Inc, d.Seq, d.Seq})
		return
	}
	if _, ok := r.pending[d]; !ok {
		r.pending[d] = struct{}{}
		r.changes.PendingAdded = append(r.changes.PendingAdded, d)
	}
}

// clearPending deletes d from the pending removals and reports whether it was there.
func (r *Replica) clearPending(d Dot) bool {
	if _, ok := r.pending[d]; !ok {
		return false
	}
	r.pendingPeak = max(r.pendingPeak, len(r.pending))
	delete(r.pending, d)
	if n := len(r.pending); r.pendingPeak > maxRetainedChanges && n < r.pendingPeak/4 { // a map never shrinks by itself
		r.pending, r.pendingPeak = maps.Collect(maps.All(r.pending)), n
	}
	r.changes.PendingDiscarded = append(r.changes.PendingDiscarded, d)
	return true
}
