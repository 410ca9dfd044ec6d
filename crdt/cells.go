package crdt

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
)

// Cells stores the live cells of a [Replica], that is, the values that have been
// written and not removed. Only the Replica modifies it. An implementation may support
// concurrent readers.
type Cells interface {
	// ByKey returns the live cells of key in no particular order. The caller must not
	// modify the slice, and later calls to Add or Remove must not change it.
	ByKey(key string) []*Cell
	// ByPath appends the live cells of key with that path to cells, in no particular order.
	ByPath(cells []*Cell, key, path string) []*Cell
	// Last returns a live cell of key that has the given kind and a path <= to. If
	// several cells match, it returns the last one in ComparePaths order. If none
	// matches, it returns nil.
	Last(key, to string, kind Kind) *Cell
	// Ascend yields the live cells of key in ComparePaths order, skipping cells whose
	// path is less than the argument from. The cells must not be modified during the
	// iteration.
	Ascend(key, from string) iter.Seq[*Cell]
	// Descend calls yield for the live cells of key, newest first by [Cell.Compare],
	// until yield returns false. yield must not read the same key.
	Descend(key string, yield func(*Cell) bool)
	// Top returns the newest live cell of key by [Cell.Compare], or nil.
	Top(key string) *Cell
	// ByDot returns the live cell with dot d, or nil.
	ByDot(d Dot) *Cell
	// Add inserts c. The replica calls it only if no live cell has c's dot.
	Add(c *Cell)
	// Remove deletes a live cell.
	Remove(c *Cell)
	// Replace atomically removes the cell old and adds c. Both cells have the same key.
	// A concurrent reader always sees one of the two.
	Replace(old, c *Cell)
	// Len returns the number of live cells.
	Len() int
	// Warm is a prefetch hint that n keys are about to be changed together. It has no
	// visible effect.
	Warm(n int, key func(i int) string)
}

// prefetchCells is the number of cells of a batch that are prefetched and then added together.
const prefetchCells = 32

// MapCells is a simple map-based implementation of Cells.
type MapCells struct {
	keys map[string][]*Cell
	dots map[Dot]*Cell
}

// NewMapCells returns an empty MapCells.
func NewMapCells() *MapCells {
	return &MapCells{keys: make(map[string][]*Cell), dots: make(map[Dot]*Cell)}
}

// ByKey implements Cells.
func (m *MapCells) ByKey(key string) []*Cell { return slices.Clip(m.keys[key]) }

// ByPath implements Cells.
func (m *MapCells) ByPath(cells []*Cell, key, path string) []*Cell {
	for _, c := range m.keys[key] {
		if c.Path == path {
			cells = append(cells, c)
		}
	}
	return cells
}

// Last implements Cells.
func (m *MapCells) Last(key, to string, kind Kind) (last *Cell) {
	for c := range m.Ascend(key, "") {
		if c.Kind == kind && c.Path <= to {
			last = c
		}
	}
	return last
}

// Ascend implements Cells.
func (m *MapCells) Ascend(key, from string) iter.Seq[*Cell] {
	var cells []*Cell
	for _, c := range m.keys[key] {
		if c.Path >= from {
			cells = append(cells, c)
		}
	}
	slices.SortFunc(cells, ComparePaths)
	return slices.Values(cells)
}

// ComparePaths orders the cells of one key by path, then by dot.
func ComparePaths(a, b *Cell) int {
	return cmp.Or(strings.Compare(a.Path, b.Path), a.Dot.Compare(b.Dot))
}

// Descend implements Cells.
func (m *MapCells) Descend(key string, yield func(*Cell) bool) {
	for _, c := range slices.SortedFunc(slices.Values(m.keys[key]), func(a, b *Cell) int { return b.Compare(a) }) {
		if !yield(c) {
			return
		}
	}
}

// Top implements Cells.
func (m *MapCells) Top(key string) *Cell {
	cells := m.keys[key]
	if len(cells) == 0 {
		return nil
	}
	return slices.MaxFunc(cells, (*Cell).Compare)
}

// ByDot implements Cells.
func (m *MapCells) ByDot(d Dot) *Cell { return m.dots[d] }

// Len implements Cells.
func (m *MapCells) Len() int { return len(m.dots) }

// Warm implements Cells.
func (m *MapCells) Warm(int, func(int) string) {}

// Add implements Cells.
func (m *MapCells) Add(c *Cell) {
	m.dots[c.Dot] = c
	m.keys[c.Key] = append(m.keys[c.Key], c) // does not affect slices that ByKey returned earlier
}

// Remove implements Cells.
func (m *MapCells) Remove(c *Cell) {
	delete(m.dots, c.Dot)
	cells := m.keys[c.Key]
	if len(cells) == 1 {
		delete(m.keys, c.Key)
		return
	}
	i := slices.IndexFunc(cells, func(x *Cell) bool { return x.Dot == c.Dot })
	m.keys[c.Key] = slices.Concat(cells[:i], cells[i+1:])
}

// Replace implements Cells.
func (m *MapCells) Replace(old, c *Cell) {
	m.Remove(old)
	m.Add(c)
}

// All yields every live cell in ascending dot order.
func (m *MapCells) All() iter.Seq[*Cell] {
	return func(yield func(*Cell) bool) {
		for _, d := range slices.SortedFunc(maps.Keys(m.dots), Dot.Compare) {
			if !yield(m.dots[d]) {
				return
			}
		}
	}
}
