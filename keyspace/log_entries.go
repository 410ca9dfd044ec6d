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

// A logReader is the position of one call of Elements in a log.
type logReader struct {
	crdt.LogCursor
	// findsMissed is false at the start of the log, and while a member may run version 0.5, whose positions
	// lack the suffix and would repeat inserted entries.
	findsMissed bool
}

// entries appends at most limit entries of the log at key that the reader has not passed.
func (k *Keyspace) entries(page []*crdt.Cell, key string, reader logReader, limit int, nowMs int64) []*crdt.Cell {
	_, excess := k.countEntries(key, nowMs)
	evicted := "" // the path of the last entry that exceeds the capacity
	for c := range k.visibleFrom(key, "", crdt.KindLog, nowMs) {
		if excess == 0 {
			break
		}
		if !setsCapacity(c) {
			evicted, excess = c.Path, excess-1
		}
	}
	if reader.findsMissed {
		missed := slices.DeleteFunc(k.index.Missed(key, reader.LogCursor), func(c *crdt.Cell) bool {
			return c.Path <= evicted || !k.visibleIn(k.resolutions.get(key), c, nowMs)
		})
		page = append(page, missed[:min(len(missed), limit)]...)
	}
	after := max(reader.Path, evicted)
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
