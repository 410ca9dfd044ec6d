package crdt

import "slices"

// maxAddedScan is the largest number of added cells that a draft searches linearly.
// With more cells, the draft builds an addedIndex.
const maxAddedScan = 16

// An addedIndex indexes the added cells of a large draft by key, and by key and path.
// Each list is in ascending dot order. Cells without a path, such as plain values, are
// indexed only by key.
type addedIndex struct {
	byKey  map[string][]*Cell
	byPath map[[2]string][]*Cell
}

func newAddedIndex(cells []*Cell) *addedIndex {
	x := &addedIndex{make(map[string][]*Cell, 4*len(cells)), make(map[[2]string][]*Cell)}
	for _, c := range cells {
		x.add(c)
	}
	return x
}

func (x *addedIndex) add(c *Cell) {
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
