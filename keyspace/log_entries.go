package keyspace

import (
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

// entries appends at most limit entries of the log at key that follow the cursor.
func (k *Keyspace) entries(page []*crdt.Cell, key string, cursor *crdt.LogCursor, limit int, nowMs int64) []*crdt.Cell {
	_, excess := k.countEntries(key, nowMs)
	after := cursor.Path
	var restored []*crdt.Cell
	for c := range k.visibleFrom(key, "", crdt.KindLog, nowMs) {
		if setsCapacity(c) {
			continue
		}
		if excess > 0 {
			after, excess = max(after, c.Path), excess-1
			continue
		}
		if c.Path > cursor.Path || !crdt.IsRestoredEntry(c) { // a restore inserts at the start of the log
			break
		}
		restored = append(restored, c)
	}
	missed := cursor.Missed(restored)
	page = append(page, missed[:min(len(missed), limit)]...)
	for c := range k.visibleFrom(key, after+"\x00", crdt.KindLog, nowMs) {
		if len(page) == limit {
			break
		}
		if !setsCapacity(c) {
			page = append(page, c)
		}
	}
	return page
}
