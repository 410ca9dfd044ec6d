package original

import (
	"iter"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
)

// Merge yields the cells of each key that the replicas would have had after anti-entropy: all cells,
// except those that one of them had seen and no longer had. Keys are in byte order, and their cells in
// the order of crdt.ComparePaths. The iteration ends after the first error.
//
// The files that omit cells need one that has them; see [WriteCells].
func Merge(replicas []*Replica) iter.Seq2[[]*crdt.Cell, error] {
	seen := crdt.NewClock()
	var deleted crdt.Dots
	for _, r := range replicas {
		live := crdt.NewClock()
		live.AddAll(r.live)
		deleted = deleted.Union(live.Missing(Writes(r.clock)))
		seen.Merge(r.clock)
	}
	isDeleted := func(c *crdt.Cell) bool { return deleted.Contains(c.Dot) || seen.Retired(c.Dot.Inc) }
	return func(yield func([]*crdt.Cell, error) bool) {
		for cells, err := range byKey(replicas) {
			cells = slices.DeleteFunc(cells, isDeleted)
			slices.SortFunc(cells, crdt.ComparePaths)
			cells = slices.CompactFunc(cells, func(a, b *crdt.Cell) bool { return a.Dot == b.Dot })
			if (len(cells) > 0 || err != nil) && !yield(cells, err) {
				return
			}
		}
	}
}

// A cursor is the next cell of a file.
type cursor struct {
	cell *crdt.Cell
	next func() (*crdt.Cell, error, bool)
}

// byKey yields the cells that all replicas together have of each key.
func byKey(replicas []*Replica) iter.Seq2[[]*crdt.Cell, error] {
	return func(yield func([]*crdt.Cell, error) bool) {
		var open []cursor // in descending order of their keys
		advance := func(c cursor) (err error) {
			var more bool
			if c.cell, err, more = c.next(); more && err == nil {
				i, _ := slices.BinarySearchFunc(open, c.cell.Key, func(o cursor, key string) int { return strings.Compare(key, o.cell.Key) })
				open = slices.Insert(open, i, c)
			}
			return err
		}
		var err error
		for _, r := range replicas {
			next, stop := iter.Pull2(r.cells)
			defer stop()
			if err == nil {
				err = advance(cursor{next: next})
			}
		}
		var cells []*crdt.Cell
		for len(open) > 0 && err == nil {
			first := open[len(open)-1]
			open = open[:len(open)-1]
			if len(cells) > 0 && cells[0].Key != first.cell.Key {
				if !yield(cells, nil) {
					return
				}
				cells = nil
			}
			cells = append(cells, first.cell)
			err = advance(first)
		}
		if err != nil {
			cells = nil
		}
		yield(cells, err)
	}
}
