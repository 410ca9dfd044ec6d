package undolog

import (
	"context"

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
	// arbitrary MaxCells+1.
	Before, After []*crdt.Cell
}

// MaxCells limits the cells of a [Change], so that a change of a large set costs little.
const MaxCells = 64

func (s cellSet) sample() []*crdt.Cell {
	if len(s) <= MaxCells {
		return s.sorted()
	}
	some := make(cellSet)
	for dot, c := range s {
		if some[dot] = c; len(some) > MaxCells {
			break
		}
	}
	return some.sorted()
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
	// Most readers want only the first page, so that one is sorted by itself.
	defer func() { l.store.scans.end(sc, from != nil && next != nil && err == nil) }()
	if !resumed {
		if err := sc.sortChanges(ctx, from, limit+1, live); err != nil {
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
		if limit == 0 || !visit(Change{cursor, r.at, r.author, r.writer, r.removed, d.cells()}) {
			sc.next, next = cursor, &cursor
		} else {
			s.commit()
		}
	}
	c, err = sc.coverage(ctx, q)
	return next, c, err
}

// sortChanges fills the sorter with the changes from the given one on or, if from is nil, with at
// least the newest n. A record has only the IDs of the cells that it adds, so their values come
// from a scan by key.
func (sc *scan) sortChanges(ctx context.Context, from *Cursor, n int, live Live) error {
	var floor Position
	if from == nil {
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
		after := t.cells.sample()
		for step, ok := t.Back(); ok; step, ok = t.Back() {
			before, cursor := t.cells.sample(), Cursor{step.Position, t.Key}
			if !step.Unrecorded && (from == nil || newestFirst(*from, cursor) <= 0) {
				sc.sorter.add(cursor, func(e *encoder) {
					e.record(&record{at: step.AtMs, writer: step.Writer, author: step.Author, removed: before})
					e.cells(after)
				})
			}
			after = before
		}
		return true, sc.sorter.err
	})
	return err
}
