package keyspace

import (
	"iter"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/keyspace/cells"
)

// A logView reads the visible cells of one log. It is valid while the keyspace's lock is held.
type logView struct {
	key   string
	index *cells.Index
	cells func(from string) iter.Seq[*crdt.Cell] // yields the cells whose path is at least from
}

func (k *Keyspace) viewLog(key string, nowMs int64) logView {
	return logView{key, k.index, func(from string) iter.Seq[*crdt.Cell] { return k.visibleFrom(key, from, crdt.KindLog, nowMs) }}
}

// count returns the number of entries that reads return, and the number of older ones that
// they skip because concurrent appends have exceeded the log's capacity.
func (l logView) count() (entries, excess int) {
	var caps []*crdt.Cell
	for c := range l.cells("") {
		if !setsCapacity(c) { // those cells sort before the entries
			break
		}
		caps = append(caps, c)
	}
	all := l.index.CountShown(l.key, crdt.KindLog) - min(len(caps), 1)
	entries = min(all, crdt.CapOf(slices.Values(caps)))
	return entries, all - entries
}

// setsCapacity reports whether a cell of a log holds its capacity, and not an entry.
func setsCapacity(c *crdt.Cell) bool { return len(c.Path) == 1 }

// read appends to page at most limit entries that follow the position after.
func (l logView) read(page []*crdt.Cell, after string, limit int) []*crdt.Cell {
	skipped := l.excess()
	for c := range l.entries(after + "\x00") {
		if len(page) == limit {
			break
		}
		if !skipped[c.Path] {
			page = append(page, c)
		}
	}
	return page
}

// excess returns the paths of the entries that exceed the capacity.
func (l logView) excess() map[string]bool {
	_, n := l.count()
	if n == 0 {
		return nil
	}
	paths := make(map[string]bool, n)
	for c := range crdt.EvictionOrder(l.entries(""), l.index.HasRestoredEntries(l.key)) {
		paths[c.Path] = true
		if len(paths) == n {
			break
		}
	}
	return paths
}

// entries yields the entries whose path is at least from, including those that exceed the capacity.
func (l logView) entries(from string) iter.Seq[*crdt.Cell] {
	return func(yield func(*crdt.Cell) bool) {
		for c := range l.cells(from) {
			if !setsCapacity(c) && !yield(c) {
				return
			}
		}
	}
}
