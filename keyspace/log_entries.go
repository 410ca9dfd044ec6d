package keyspace

import (
	"iter"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// countEntries returns the number of entries that reads of the log at key return, and the number
// of older ones that they skip because concurrent appends have exceeded the log's capacity.
func (k *Keyspace) countEntries(key string, nowMs int64) (entries, excess int) {
	var caps []*crdt.Cell
	for c := range k.visibleFrom(key, "", crdt.KindLog, nowMs) {
		if !setsCapacity(c) { // those cells sort before the entries
			break
		}
		caps = append(caps, c)
	}
	all := k.index.CountShown(key, crdt.KindLog) - min(len(caps), 1)
	entries = min(all, crdt.CapOf(slices.Values(caps)))
	return entries, all - entries
}

// setsCapacity reports whether a cell of a log holds its capacity, and not an entry.
func setsCapacity(c *crdt.Cell) bool { return len(c.Path) == 1 }

// entries appends at most limit entries of the log at key that follow the position after.
func (k *Keyspace) entries(page []*crdt.Cell, key, after string, limit int, nowMs int64) []*crdt.Cell {
	evicted := k.excessEntries(key, nowMs)
	for c := range k.entriesFrom(key, after+"\x00", nowMs) {
		if len(page) == limit {
			break
		}
		if !evicted[c.Path] {
			page = append(page, c)
		}
	}
	return page
}

// excessEntries returns the paths of the entries that exceed the capacity of the log at key.
func (k *Keyspace) excessEntries(key string, nowMs int64) map[string]bool {
	_, excess := k.countEntries(key, nowMs)
	if excess == 0 {
		return nil
	}
	paths := make(map[string]bool, excess)
	for c := range crdt.EvictionOrder(k.entriesFrom(key, "", nowMs), k.index.HasRestoredEntries(key)) {
		paths[c.Path] = true
		if len(paths) == excess {
			break
		}
	}
	return paths
}

// entriesFrom yields the visible entries of the log at key whose path is at least from, including those that exceed its capacity.
func (k *Keyspace) entriesFrom(key, from string, nowMs int64) iter.Seq[*crdt.Cell] {
	return func(yield func(*crdt.Cell) bool) {
		for c := range k.visibleFrom(key, from, crdt.KindLog, nowMs) {
			if !setsCapacity(c) && !yield(c) {
				return
			}
		}
	}
}
