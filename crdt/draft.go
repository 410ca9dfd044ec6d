package crdt

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
)

// Errors returned by Draft methods. After an error, the draft must be discarded.
var (
	// ErrWrongType means that the key, or a field of a map, holds a different type.
	ErrWrongType = errors.New("wrong type")
	// ErrBatchSize means that the batch exceeds the limits of a single op.
	ErrBatchSize = errors.New("batch is too large")
	// ErrRange means that a number is out of range, for example because a counter would
	// overflow.
	ErrRange = errors.New("number out of range")
	// ErrExists means that the bounded counter to create already exists.
	ErrExists = errors.New("exists already")
	// ErrNotCreated means that the bounded counter to change does not exist.
	ErrNotCreated = errors.New("does not exist")
)

var errTooManyRemovals = fmt.Errorf("%w: it removes more than %d values or elements: split it into smaller batches, or delete a large key outside a batch", ErrBatchSize, MaxRemoves)

// maxRemovedScan is the largest number of removed cells that a draft searches linearly.
// With more cells, the draft builds the map removedSet.
const maxRemovedScan = 16

// A Draft collects changes that [Replica.Commit] applies atomically, as one op. Each
// change sees the replica's cells and the draft's earlier changes. The replica is
// unchanged until Commit, and must not be modified while the draft is open. A replica
// has one draft at a time and reuses its memory. A Draft is not safe for concurrent
// use.
type Draft struct {
	r         *Replica
	at        HLC
	visible   func(*Cell) bool
	nowMs     int64       // see SetTime
	keyTTL    int64       // deadline of the key of the current change, or 0; see FlagKeyTTL
	annotated bool        // an annotation has been added
	seq       uint64      // last sequence number assigned to an added cell
	added     []*Cell     // cells to add, in ascending dot order
	maxKey    string      // highest key ever added to this draft
	index     *addedIndex // index of the added cells; built on the first lookup in a large draft
	removed   []*Cell     // cells of the replica to remove
	removals  int         // the number of those that count toward MaxRemoves; several adds of a set element count once
	// logs describes each log that this draft has trimmed to its capacity, by key. Any
	// other removal from a log deletes that log from this cache.
	logs       map[string]*draftLog
	removedSet map[Dot]struct{} // dots of the removed cells; built on the first lookup among more than maxRemovedScan
	changed    keyFilter        // the keys of the added and removed cells
	// restoredLogs holds the keys that LogRestore has added to.
	restoredLogs []string
	// newest is a cache for kindOf. It maps a key to the key's newest visible cell in
	// the replica, ignoring cells that this draft has removed. Keys for which Cells.Top
	// already returns that cell are not cached.
	newest   map[string]*Cell
	bytes    int                             // total size of the keys, paths and values of the added cells
	pathBuf  []*Cell                         // reusable result buffer of cellsAt
	totalBuf [2 * binary.MaxVarintLen64]byte // reusable buffer for encoding a counter total
}

// A Lifetime controls when a cell stops being visible. Its fields match those of
// [Write].
type Lifetime struct {
	Flags   Flags
	Expires int64 // expiry time in Unix milliseconds; 0 means never
}

// Draft starts a batch of changes with the given timestamp, discarding any previous
// draft. The function visible must report whether a cell is currently visible to reads.
// Hidden cells are removed like any others, but do not determine a key's type.
func (r *Replica) Draft(at HLC, visible func(*Cell) bool) *Draft {
	d := &r.draft
	d.reset()
	d.r, d.at, d.nowMs, d.visible, d.seq = r, at, at.WallMs(), visible, r.seq
	return d
}

// reset discards the changes and keeps the buffers for the next draft.
func (d *Draft) reset() {
	clear(d.added)
	clear(d.removed)
	if cap(d.removed) > 2*MaxBatchCells {
		d.removed = nil
	}
	*d = Draft{added: d.added[:0], removed: d.removed[:0], pathBuf: resetSlice(d.pathBuf), changed: d.changed.emptied()}
}

// Commit applies the draft and returns the ops to replicate: one op, or none if the
// draft changed nothing. If the removed set elements have more adds than one op may
// remove, further ops remove the rest.
func (r *Replica) Commit(d *Draft) []*Op {
	if d.r != r || d.seq < r.seq {
		panic("crdt: Commit called with a Draft that is stale or belongs to another Replica")
	}
	if len(d.added)+len(d.removed) == 0 {
		return nil
	}
	var one struct { // one allocation for everything that a single-change batch returns
		op      Op
		removes [1]Span
		ops     [1]*Op
	}
	removed, surplus := d.splitRemoved()
	op := &one.op
	op.HLC, op.Removes = d.at, spansOf(removed, &one.removes)
	first := r.seq + 1
	n := len(d.added)
	switch {
	case n == 0:
		op.Dot, op.Key = r.nextDot(), d.removed[0].Key
		for _, c := range d.removed {
			if c.Key != op.Key {
				op.Key = ""
				break
			}
		}
	case n == 1:
		op.Cell, op.Key = d.added[0], d.added[0].Key
		op.Dot = op.Cell.Dot
	default:
		op.Cell, op.More = d.added[n-1], slices.Clone(d.added[:n-1])
		op.Dot = op.Cell.Dot
	}
	// The batch used several sequence numbers, but op.Dot holds only the last. List the
	// earlier ones in Covers, so that receivers mark them as seen too. This includes
	// the numbers of cells that were added and then removed within the batch.
	if op.Dot.Seq > first {
		op.Covers = Dots{{r.inc, first, op.Dot.Seq - 1}}
	}
	r.seq = op.Dot.Seq
	r.Apply(op)
	ops := append(append(one.ops[:0], op), r.remove("", surplus, d.at)...)
	d.reset()
	return ops
}

// splitRemoved returns the cells that the draft's op removes, and the sorted dots of those that do not fit in it.
func (d *Draft) splitRemoved() (removed []*Cell, surplus []Dot) {
	if len(d.removed) <= MaxRemoves {
		return d.removed, nil
	}
	for i, c := range d.removed {
		if i > 0 && sameElement(d.removed[i-1], c) {
			surplus = append(surplus, c.Dot)
		} else {
			removed = append(removed, c)
		}
	}
	slices.SortFunc(surplus, Dot.Compare)
	return removed, surplus
}

// Added yields the cells that Commit will add, in ascending dot order.
func (d *Draft) Added() iter.Seq[*Cell] { return slices.Values(d.added) }

// Removed yields the replica's cells that Commit will remove, in no particular order.
func (d *Draft) Removed() iter.Seq[*Cell] { return slices.Values(d.removed) }

// Put sets the register at key to value, like [Replica.Put].
func (d *Draft) Put(key string, value []byte, life Lifetime) error {
	if err := d.checkKind(key, KindRegister); err != nil {
		return err
	}
	return d.replace(key, "", KindRegister, value, life)
}

// Delete removes every cell of key, whatever its kind. It returns ErrBatchSize if the
// key has more cells than one op may remove.
func (d *Draft) Delete(key string) error {
	if len(key) == 0 || len(key) > MaxKeyBytes {
		return ErrKeySize
	}
	return d.removeAll(func(yield func(*Cell) bool) {
		for c := range d.cellsUnder(key, "", 0) {
			if (d.isNew(c) || d.r.deletable(c)) && !yield(c) {
				return
			}
		}
	})
}

// checkKind returns an error if key is invalid, or if it holds a type other than the
// given kind. Every change of a value starts with this call, which also takes care of
// the key's annotations (see prepare).
func (d *Draft) checkKind(key string, kind Kind) (err error) {
	if len(key) == 0 || len(key) > MaxKeyBytes {
		return ErrKeySize
	}
	var is Kind
	d.keyTTL = 0
	if top := d.r.cells.Top(key); !d.hasAnnotations(key, top) {
		is = d.kindOf(key, top)
	} else if is, err = d.prepare(key, kind); err != nil {
		return err
	}
	if is != 0 && is != kind {
		return fmt.Errorf("%w: the key is of type %v, not %v: use another key, or delete this one first", ErrWrongType, is, kind)
	}
	return nil
}

// kindOf returns the kind of the newest visible cell of key, or 0 if there is none. top
// is the key's newest cell in the replica.
func (d *Draft) kindOf(key string, top *Cell) Kind {
	for _, c := range slices.Backward(d.addedOf(key)) {
		if c.Key == key {
			return c.Kind // added cells are newer than all of the replica's
		}
	}
	if newest := d.newest[key]; newest != nil {
		// Start from the cached cell. No newer cell can have become visible since it
		// was cached, because a draft never restores a cell that it has removed.
		top = newest
	}
	switch {
	case top == nil:
		return 0
	case d.retains(top) && d.visible(top):
		return top.Kind
	}
	var newest *Cell
	d.descendShown(key, func(c *Cell) bool {
		if d.retains(c) && d.visible(c) {
			newest = c
		}
		return newest == nil
	})
	if newest == nil {
		return 0
	}
	if d.newest == nil {
		d.newest = make(map[string]*Cell)
	}
	d.newest[key] = newest
	return newest.Kind
}

// retains reports whether the replica's cell c will still exist after the draft is
// committed.
func (d *Draft) retains(c *Cell) bool {
	if !d.changed.mayContain(c.Key) {
		return true
	}
	if len(d.removed) <= maxRemovedScan {
		return !slices.ContainsFunc(d.removed, func(g *Cell) bool { return g.Dot == c.Dot })
	}
	if d.removedSet == nil {
		d.removedSet = make(map[Dot]struct{}, 2*len(d.removed))
		for _, g := range d.removed {
			d.removedSet[g.Dot] = struct{}{}
		}
	}
	_, gone := d.removedSet[c.Dot]
	return !gone
}

// cellsAt returns the cells of the given key, path and kind, with the draft's changes
// applied. The result is valid until the next call.
func (d *Draft) cellsAt(key, path string, kind Kind) []*Cell {
	cells := slices.DeleteFunc(d.r.cells.ByPath(d.pathBuf[:0], key, path), func(c *Cell) bool { return c.Kind != kind || !d.retains(c) })
	for _, c := range d.addedAt(key, path) {
		if c.Key == key && c.Path == path && c.Kind == kind {
			cells = append(cells, c)
		}
	}
	d.pathBuf = cells
	return cells
}

// cellsUnder yields the cells of key whose path starts with the given path, with the
// draft's changes applied. If kind is nonzero, only cells of that kind are yielded. The
// replica's cells come first, in path order, followed by the cells added in the draft.
func (d *Draft) cellsUnder(key, path string, kind Kind) iter.Seq[*Cell] {
	return func(yield func(*Cell) bool) {
		for c := range d.r.cells.Ascend(key, path) {
			if !strings.HasPrefix(c.Path, path) {
				break
			}
			if d.retains(c) && (kind == 0 || c.Kind == kind) && !yield(c) {
				return
			}
		}
		for _, c := range d.addedUnder(key, path, kind) {
			if c.Key == key && strings.HasPrefix(c.Path, path) && (kind == 0 || c.Kind == kind) && !yield(c) {
				return
			}
		}
	}
}

// replace removes the cells of the given key, path and kind, and adds a new cell in
// their place.
func (d *Draft) replace(key, path string, kind Kind, value []byte, life Lifetime) error {
	for _, c := range d.cellsAt(key, path, kind) {
		if err := d.remove(c); err != nil {
			return err
		}
	}
	return d.add(Cell{Key: key, Path: path, Kind: kind, Flags: life.Flags, Expires: life.Expires, Value: value})
}

// isNew reports whether a cell was added in the draft.
func (d *Draft) isNew(c *Cell) bool { return c.Dot.Inc == d.r.inc && c.Dot.Seq > d.r.seq }

// nextDot returns the dot that the next added cell will get.
func (d *Draft) nextDot() Dot { return Dot{d.r.inc, d.seq + 1} }

func (d *Draft) add(c Cell) error {
	switch {
	case len(c.Path) > MaxKeyBytes:
		return ErrPathSize
	case len(c.Value) > MaxValueBytes:
		return fmt.Errorf("%w: got %d bytes, at most %d are allowed", ErrValueSize, len(c.Value), MaxValueBytes)
	}
	d.bytes += len(c.Key) + len(c.Path) + len(c.Value)
	if len(d.added) == MaxBatchCells || d.seq-d.r.seq == MaxCovers || len(d.added) > 0 && d.bytes > MaxBatchBytes {
		return fmt.Errorf("%w: a batch may hold at most %d elements and %d bytes: split it into smaller batches", ErrBatchSize, MaxBatchCells, MaxBatchBytes)
	}
	if c.Annotation() {
		d.annotated = true
	} else if d.keyTTL != 0 && c.Expires == 0 {
		c.Expires, c.Flags = d.keyTTL, c.Flags|FlagKeyTTL
	}
	c.Dot, c.HLC = d.nextDot(), d.at
	d.seq++
	cell := c.Pack()
	d.added, d.maxKey = append(d.added, cell), max(d.maxKey, cell.Key)
	if d.index != nil {
		d.index.add(cell)
	}
	d.noteChanged(cell.Key)
	return nil
}

// remove removes c, which is either a cell of the replica or one added earlier in the
// draft.
func (d *Draft) remove(c *Cell) error {
	delete(d.logs, c.Key)
	if d.isNew(c) {
		for i, a := range d.added {
			if a == c {
				d.added = append(d.added[:i:i], d.added[i+1:]...)
				d.bytes -= len(c.Key) + len(c.Path) + len(c.Value)
				if d.index != nil {
					d.index.remove(c)
				}
				break
			}
		}
		return nil
	}
	if len(d.removed) == 0 || !sameElement(d.removed[len(d.removed)-1], c) {
		d.removals++
	}
	if d.removals > MaxRemoves {
		return errTooManyRemovals
	}
	if d.removed = append(d.removed, c); d.removedSet != nil {
		d.removedSet[c.Dot] = struct{}{}
	}
	d.noteChanged(c.Key)
	return nil
}

// removeAll calls remove for each of cells.
func (d *Draft) removeAll(cells iter.Seq[*Cell]) error {
	var all []*Cell // collect first: removing cells would disturb the iteration
	removals := 0
	for c := range cells {
		if len(all) == 0 || !sameElement(all[len(all)-1], c) {
			removals++
		}
		if removals > MaxRemoves+MaxBatchCells {
			return errTooManyRemovals
		}
		all = append(all, c)
	}
	for _, c := range all {
		if err := d.remove(c); err != nil {
			return err
		}
	}
	return nil
}

// newestOf returns the newest of cells by Cell.Compare, or nil if there are none.
func newestOf(cells []*Cell) (newest *Cell) {
	for _, c := range cells {
		if newest == nil || c.Compare(newest) > 0 {
			newest = c
		}
	}
	return newest
}
