package cells

import (
	"iter"
	"strings"

	"github.com/meshkv/meshkv/crdt"
)

// The cells of a key that are not hidden are its shown cells. The index keeps the shown cells of
// a large key in order and counts them, so that no read has to visit its expired elements, or
// those of a failed writer.
//
// Registers and annotations always count as shown, and so does every cell of a small key when
// it is iterated. Callers must therefore still check the visibility of the cells that they get.

// SkipHidden sets the function that reports whether a cell is hidden. It must be called before
// the first cell is added. When the result changes for a cell, call [Index.Refresh].
func (x *Index) SkipHidden(hidden func(*crdt.Cell) bool) { x.hidden = &hidden }

// shows reports whether c is a shown cell.
func (x *Index) shows(c *crdt.Cell) bool {
	return x.hidden == nil || c.Kind == crdt.KindRegister || c.Annotation() || !(*x.hidden)(c)
}

// Refresh records that c has become hidden or visible. It ignores a cell that is not live.
func (x *Index) Refresh(c *crdt.Cell) {
	x.updateOverhead(c)
	if w := x.tree(c.Key); w != nil && x.Has(c.Dot) {
		w.setShown(c, x.shows(c))
	}
}

// AscendShown is Ascend for the shown cells of key.
func (x *Index) AscendShown(key, from string) iter.Seq[*crdt.Cell] {
	if w := x.tree(key); w != nil {
		return w.shown.ascend(from)
	}
	return x.Ascend(key, from)
}

// DescendShown is Descend for the shown cells of key. It is safe for concurrent use.
func (x *Index) DescendShown(key string, yield func(*crdt.Cell) bool) {
	if w := x.tree(key); w != nil {
		w.descendShown(yield)
		return
	}
	x.Descend(key, yield)
}

// HasRestoredEntries reports whether [crdt.IsRestoredEntry] is true for a cell of key, hidden or not.
// It is not covered by the compatibility promise.
func (x *Index) HasRestoredEntries(key string) bool {
	if w := x.tree(key); w != nil {
		return w.restored > 0
	}
	return x.Family(key).Highest(crdt.IsRestoredEntry) != nil
}

// CountCells returns the number of cells of key that have the given kind, hidden or not.
func (x *Index) CountCells(key string, kind crdt.Kind) (n int) {
	if w := x.tree(key); w != nil {
		return w.cells[kind]
	}
	x.Descend(key, func(c *crdt.Cell) bool {
		if c.Kind == kind {
			n++
		}
		return true
	})
	return n
}

// CountShown returns the number of distinct paths among the shown cells of key that have the
// given kind. For a map, it counts only the paths that [crdt.Fields] yields.
func (x *Index) CountShown(key string, kind crdt.Kind) int {
	cellsUnder := func(path string) iter.Seq[*crdt.Cell] {
		return func(yield func(*crdt.Cell) bool) {
			for c := range x.AscendShown(key, path) {
				if !strings.HasPrefix(c.Path, path) || c.Kind == kind && x.shows(c) && !yield(c) {
					return
				}
			}
		}
	}
	w := x.tree(key)
	switch {
	case w == nil && kind == crdt.KindMap:
		return count(crdt.Fields(cellsUnder("")))
	case w == nil:
		return count(crdt.Elements(cellsUnder("")))
	case kind != crdt.KindMap:
		return w.paths[kind]
	}
	n := w.paths[kind]
	for path := range w.conflicts {
		if !w.hasConflictAbove(path) {
			n += count(crdt.Fields(cellsUnder(path))) - count(crdt.Elements(cellsUnder(path)))
		}
	}
	return n
}

func count(cells iter.Seq[*crdt.Cell]) (n int) {
	for range cells {
		n++
	}
	return n
}

// PickShown returns a shown cell of a large key, or nil if the key is small or has none. The
// function pick receives the number n of shown cells, and chooses a position below n.
func (x *Index) PickShown(key string, pick func(n int) int) (c *crdt.Cell) {
	if w := x.tree(key); w != nil && w.shown.len() > 0 {
		c, _ = cellBTree(w.shown.byPath).GetAt(pick(w.shown.len()))
	}
	return c
}

// CoveredBy reports whether clock is certain to contain the dots of all cells of key. Its cost
// depends only on the number of the key's writers.
func (x *Index) CoveredBy(key string, clock *crdt.Clock) bool {
	w := x.tree(key)
	if w == nil {
		return x.Family(key).Highest(func(c *crdt.Cell) bool { return !clock.Contains(c.Dot) }) == nil
	}
	for inc, writer := range w.writers {
		if clock.Entry(inc).Prefix < writer.highestSeq && !clock.Retired(inc) {
			return false
		}
	}
	return true
}

// setShown adds the live cell c to the shown cells, or removes it from them.
func (w *cellTree) setShown(c *crdt.Cell, shown bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, was := cellBTree(w.shown.byAge).Get(c); was == shown {
		return
	}
	if shown {
		w.shown.add(c)
		w.countPath(c, +1)
	} else {
		w.separateShown()
		w.shown.remove(c)
		w.countPath(c, -1)
	}
	w.shareShown()
}

// separateShown gives the shown cells B-trees of their own. It takes constant time, because the
// B-trees are copied on write.
func (w *cellTree) separateShown() {
	if w.shown == &w.all {
		w.shown = &cellOrders{byPath: cellBTree(w.all.byPath).Copy(), byAge: cellBTree(w.all.byAge).Copy()}
	}
}

// shareShown undoes separateShown if no cell is hidden.
func (w *cellTree) shareShown() {
	if w.shown.len() == w.all.len() {
		w.shown = &w.all
	}
}

// countPath updates paths and conflicts after c has entered the shown cells (delta is +1) or
// left them (-1).
func (w *cellTree) countPath(c *crdt.Cell, delta int) {
	if cells, _ := w.shownAt(c.Path, c.Kind); cells != max(delta, 0) {
		return // another cell has the same path
	}
	w.paths[c.Kind] += delta
	if c.Kind != crdt.KindMap {
		return
	}
	for range parentPaths(c.Path) {
		w.nested += delta
	}
	if w.nested == 0 {
		w.conflicts = nil
		return
	}
	w.checkConflict(c.Path)
	for parent := range parentPaths(c.Path) {
		w.checkConflict(parent)
	}
}

// shownAt returns the number of shown cells with the given path and kind. For a map, it also
// reports whether a shown cell is nested under the path.
func (w *cellTree) shownAt(path string, kind crdt.Kind) (cells int, nested bool) {
	w.probe.Path = path
	cellBTree(w.shown.byPath).AscendHint(&w.probe, func(c *crdt.Cell) bool {
		if c.Path == path {
			if c.Kind == kind {
				cells++
			}
			return true
		}
		under := kind == crdt.KindMap && strings.HasPrefix(c.Path, path)
		nested = under && c.Kind == kind
		return under && !nested
	}, &w.shown.pathHint)
	return cells, nested
}

// checkConflict records whether the map field at path has both a value and nested fields.
func (w *cellTree) checkConflict(path string) {
	if cells, nested := w.shownAt(path, crdt.KindMap); cells == 0 || !nested {
		delete(w.conflicts, path)
		return
	}
	if w.conflicts == nil {
		w.conflicts = make(map[string]bool)
	}
	w.conflicts[path] = true
}

func (w *cellTree) hasConflictAbove(path string) bool {
	for parent := range parentPaths(path) {
		if w.conflicts[parent] {
			return true
		}
	}
	return false
}

// parentPaths yields the paths of the map fields in which the field at path is nested; see
// [crdt.FieldPath].
func parentPaths(path string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for end := 0; end < len(path); end += 1 + int(path[end]) {
			if end > 0 && !yield(path[:end]) {
				return
			}
		}
	}
}
