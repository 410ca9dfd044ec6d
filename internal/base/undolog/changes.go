package undolog

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/author"
)

// A Change is a [Step] with the key's cells before and after it.
type Change struct {
	Cursor
	AtMs   int64
	Author author.Author
	Writer crdt.Inc // 0 if unknown
	// Before and After are sorted by path. Of a key with more than MaxCells cells, they hold an
	// arbitrary few, and LargeBefore or LargeAfter is true.
	Before, After           []*crdt.Cell
	LargeBefore, LargeAfter bool
	Removal                 bool // see Step.IsRemoval
	Late                    bool // an undo that starts at AtMs skips the change; see Step.MadeBefore
}

const (
	// MaxCells limits the cells of a [Change], so that a change of a large set costs little.
	MaxCells = 64
	// sampleCells is how many cells a Change has of a larger key.
	sampleCells = 4
)

// The flags of a record that holds a Change. Such records exist only in temporary files.
const (
	changeLargeBefore = 1 << iota
	changeLargeAfter
	changeRemoval
	_ // flagAuthor
	changeLate
)

// sample returns the cells for a Change, and reports whether they are only a few.
func (t *Timeline) sample() (cells []*crdt.Cell, large bool) {
	t.thin()
	if len(t.cells) <= MaxCells && t.omitted == 0 {
		return t.cells.sorted(), false
	}
	some := make(cellSet, sampleCells)
	for dot, c := range t.cells {
		some[dot] = c
		if len(some) == sampleCells {
			break
		}
	}
	return some.sorted(), true
}

// thin bounds the cells of a large key. It keeps the oldest elements, which are the last to go on
// the way back, so the cells are complete again long before a Change has room for them.
func (t *Timeline) thin() {
	const keep = 64 * MaxCells
	cells := t.Live
	switch {
	case t.cells == nil && len(cells) > 2*keep:
		cells = slices.Clone(cells)
	case len(t.state()) > 2*keep:
		cells = slices.Collect(maps.Values(t.cells))
	default:
		return
	}
	slices.SortFunc(cells, func(a, b *crdt.Cell) int {
		if a.Annotation() != b.Annotation() { // they decide whether the elements are visible
			return b.Compare(a)
		}
		return a.Compare(b)
	})
	t.cells, t.omitted = setOf(cells[:keep]), t.omitted+len(cells)-keep
}

// Changes calls visit for up to limit changes that match q, newest first, until it returns false.
// If from is not nil, they start with that change. next is the first change that visit has not
// accepted, or nil if there is none. A call with from = next soon afterwards continues the same scan.
func (l *Log) Changes(ctx context.Context, q Query, from *Cursor, limit int, live Live, visit func(Change) bool) (next *Cursor, c Coverage, err error) {
	id := scanID{log: l, query: q, kind: scanChanges}
	if from != nil {
		id.next = *from
	}
	sc, resumed, err := l.store.scans.begin(ctx, id)
	if err != nil {
		return nil, c, err
	}
	// Most readers want only the first page, so that one is sorted by itself, unless borrowed changes may belong to it.
	only := 0
	if from == nil && q.Lenders == nil {
		only = limit + 1
	}
	defer func() { l.store.scans.end(sc, only == 0 && next != nil && err == nil) }()
	if !resumed {
		if err := sc.sortChanges(ctx, from, only, live); err != nil {
			return nil, c, err
		}
	}
	s := &sc.sorter
	for s.merge(); next == nil; limit-- {
		cursor, ok := s.peek()
		if !ok {
			break
		}
		d := s.pop()
		r := d.record()
		if limit == 0 || !visit(Change{cursor, r.at, r.author, r.writer, r.removed, d.cells(), r.flags&changeLargeBefore != 0, r.flags&changeLargeAfter != 0, r.flags&changeRemoval != 0, r.flags&changeLate != 0}) {
			sc.next, next = cursor, &cursor
		} else {
			s.commit()
		}
	}
	c, err = sc.coverage(ctx, q)
	return next, c, err
}

// sortChanges fills the sorter with the changes from the given one on, or with all if from is nil. If n is
// not 0, it may omit all but the newest n. A record has only the IDs of the cells that it adds, so their
// values come from a scan by key.
func (sc *scan) sortChanges(ctx context.Context, from *Cursor, n int, live Live) error {
	var floor Position
	if n > 0 {
		snap, err := sc.log.snapshot()
		if err != nil {
			return err
		}
		err = sc.log.backward(ctx, snap, nil, func(p Position, r *record) bool {
			r.byKey(sc.query.match, func(string, *record) { n-- })
			floor = p
			return n > 0 && r.at > sc.query.AtMs
		})
		if err != nil {
			return err
		}
	}
	keys := newScan(scanID{log: sc.log, query: sc.query, kind: scanChangedKeys})
	defer keys.sorter.close()
	_, err := keys.walk(ctx, "", floor, live, func(t *Timeline) (bool, error) {
		after, largeAfter := t.sample()
		var position Position
		for step, ok := t.Back(); ok; step, ok = t.Back() {
			before, largeBefore := t.sample()
			if len(step.Added) == 0 && sc.query.Lenders != nil { // a concurrent delete may have put the cells back
				removed := setOf(step.Removed)
				after = slices.DeleteFunc(after, func(c *crdt.Cell) bool { return removed[c.Dot] != nil })
			}
			position = sc.listPosition(&step, position)
			cursor := Cursor{position, t.Key}
			var flags uint64
			if largeBefore {
				flags |= changeLargeBefore
			}
			if largeAfter {
				flags |= changeLargeAfter
			}
			if step.IsRemoval() {
				flags |= changeRemoval
			}
			if step.MadeBefore(step.AtMs) {
				flags |= changeLate
			}
			if !step.Unrecorded && (from == nil || newestFirst(*from, cursor) <= 0) {
				sc.sorter.add(cursor, func(e *encoder) {
					e.record(&record{at: step.AtMs, flags: flags, writer: step.Writer, author: step.Author, removed: before})
					e.cells(after)
				})
			}
			after, largeAfter = before, largeBefore
		}
		return true, sc.sorter.err
	})
	return err
}

// listPosition returns the position of s in a list of changes, given that of the key's next change. The records of
// several logs have no common positions, so they are ordered by time.
func (sc *scan) listPosition(s *Step, next Position) Position {
	if sc.query.Lenders == nil {
		return s.Position
	}
	if next.Block != 0 && uint64(s.AtMs) >= next.Block {
		return Position{next.Block, next.Index - 1}
	}
	return Position{uint64(s.AtMs), math.MaxInt32}
}
