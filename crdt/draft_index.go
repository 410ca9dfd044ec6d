package crdt

import "slices"

// indexedCells is implemented by Cells that spare a draft the scan of a large key.
type indexedCells interface {
	// CountCells returns the number of cells of key that have the given kind.
	CountCells(key string, kind Kind) int
	// HasRestoredEntries reports whether IsRestoredEntry is true for a cell of key.
	HasRestoredEntries(key string) bool
	// DescendShown is like Cells.Descend, but may skip cells that are not visible.
	DescendShown(key string, yield func(*Cell) bool)
}

// descendShown is Cells.Descend for a caller that ignores the cells that are not visible.
func (d *Draft) descendShown(key string, yield func(*Cell) bool) {
	if cells, ok := d.r.cells.(indexedCells); ok {
		cells.DescendShown(key, yield)
		return
	}
	d.r.cells.Descend(key, yield)
}

// maxAddedScan is the largest number of added cells that a draft searches linearly.
// With more cells, the draft builds an addedIndex.
const maxAddedScan = 16

// An addedIndex indexes the added cells of a large draft by key, and by key and path.
// Each list is in ascending dot order. Cells without a path, such as plain values, are
// indexed only by key.
type addedIndex struct {
	byKey  map[string][]*Cell
	byPath map[[2]string][]*Cell
	nested bool // a nested map field has been added
}

func newAddedIndex(cells []*Cell) *addedIndex {
	x := &addedIndex{byKey: make(map[string][]*Cell, 4*len(cells)), byPath: make(map[[2]string][]*Cell)}
	for _, c := range cells {
		x.add(c)
	}
	return x
}

func (x *addedIndex) add(c *Cell) {
	x.nested = x.nested || c.Kind == KindMap && len(c.Path) > 1+int(c.Path[0])
	x.byKey[c.Key] = append(x.byKey[c.Key], c)
	if keyPath := [2]string{c.Key, c.Path}; c.Path != "" {
		x.byPath[keyPath] = append(x.byPath[keyPath], c)
	}
}

// remove deletes c from the index. It copies the affected slices, because a caller may
// be iterating over them.
func (x *addedIndex) remove(c *Cell) {
	without := func(cells []*Cell) []*Cell {
		i := slices.Index(cells, c)
		return append(cells[:i:i], cells[i+1:]...)
	}
	x.byKey[c.Key] = without(x.byKey[c.Key])
	if keyPath := [2]string{c.Key, c.Path}; c.Path != "" {
		x.byPath[keyPath] = without(x.byPath[keyPath])
	}
}

// addedWithoutIndex is the fast path for finding the cells that the draft has added for
// key. It returns a superset of those cells in two cases:
//   - The draft is small enough to scan.
//   - key sorts after all added keys, so there are no such cells. This is always true
//     for batches with ascending keys, such as restores and most imports. In
//     other batches, d.changed rules out nearly every new key.
//
// Otherwise it makes sure that d.index is built, and returns ok == false.
func (d *Draft) addedWithoutIndex(key string) (cells []*Cell, ok bool) {
	if key > d.maxKey || !d.changed.mayContain(key) {
		return nil, true
	}
	if d.index == nil && len(d.added) > maxAddedScan {
		d.index = newAddedIndex(d.added)
	}
	return d.added, d.index == nil
}

// addedOf returns a superset of the added cells of key. The caller must filter it.
func (d *Draft) addedOf(key string) []*Cell {
	if cells, ok := d.addedWithoutIndex(key); ok {
		return cells
	}
	return d.index.byKey[key]
}

// addedAt returns a superset of the added cells with the given key and path. The caller
// must filter it.
func (d *Draft) addedAt(key, path string) []*Cell {
	if path == "" {
		return d.addedOf(key)
	}
	if cells, ok := d.addedWithoutIndex(key); ok {
		return cells
	}
	return d.index.byPath[[2]string{key, path}]
}

// addedUnder returns a superset of the added cells with the given key and kind whose path starts
// with the given path. The caller must filter it.
func (d *Draft) addedUnder(key, path string, kind Kind) []*Cell {
	cells := d.addedOf(key)
	if kind == KindMap && d.index != nil && !d.index.nested {
		return d.addedAt(key, path)
	}
	return cells
}
