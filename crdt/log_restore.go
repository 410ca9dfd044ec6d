package crdt

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// restoredSeq is set in the sort key of a restored entry. The other two fields are equal for all entries of one restore.
const restoredSeq = 1 << 63

// LogRestore adds an entry from a backup to a log, after the other restored entries, and before the appended ones
// that are present or whose timestamp is at least before. It removes nothing: reads hide the entries that
// exceed the capacity, and the next append removes them.
// Like [Draft.Rewrite], it is not covered by the compatibility promise.
func (d *Draft) LogRestore(key string, value []byte, before HLC) error {
	if err := d.checkKind(key, KindLog); err != nil {
		return err
	}
	delete(d.logs, key)
	if d.restoredKey != key {
		d.restoredKey, d.restored = key, d.lastRestored(key, before)
	}
	d.restored.seq = max(d.restored.seq+1, restoredSeq|d.nextDot().Seq)
	return d.addEntry(key, d.restored, value)
}

// lastRestored returns the sort key that a log's next restored entry must follow.
func (d *Draft) lastRestored(key string, before HLC) sortKey {
	at, own := min(d.at, before), false
	var last sortKey
	for c := range d.cellsUnder(key, entryPrefix, KindLog) {
		// Prefer this writer's entries, so that those of two concurrent restores do not interleave.
		k := sortKeyOf(c.Path)
		if k.seq >= restoredSeq && (!own || k.inc == last.inc) {
			last, own = k, k.inc == d.r.Inc()
		}
		at = min(at, k.at)
	}
	return cmp.Or(last, sortKey{at: max(at, 1) - 1, inc: d.r.Inc()})
}

// IsRestoredEntry reports whether [Draft.LogRestore] has written c. It is not covered by the compatibility promise.
func IsRestoredEntry(c *Cell) bool {
	return c.Kind == KindLog && sortKeyOf(c.Path).seq >= restoredSeq
}

// A LogCursor is the position of a reader in a log. A restore inserts entries before those that the reader may have
// passed, so the cursor also records up to which write the reader has seen the restored entries.
// It is not covered by the compatibility promise.
type LogCursor struct {
	Path     string // of the furthest entry that the reader has passed
	restored string // the greatest writeOrder of the restored entries that the reader has passed, if known
}

// ParseLogCursor is the inverse of [LogCursor.String]. It accepts any text, and is not covered by the compatibility promise.
func ParseLogCursor(text string) LogCursor {
	n := min(len(text), entryPathLen)
	return LogCursor{text[:n], text[n:]}
}

// String returns the cursor's path, with a suffix if the path alone would make the reader repeat a restored entry.
// Version 0.5 compares the whole text with paths, and so continues after Path.
func (l LogCursor) String() string {
	if l.restored > l.appendOrder() {
		return l.Path + l.restored
	}
	return l.Path
}

// Pass advances the cursor over the entry c.
func (l *LogCursor) Pass(c *Cell) {
	if l.Path = max(l.Path, c.Path); IsRestoredEntry(c) {
		l.restored = max(l.restored, writeOrder(c.HLC, c.Path))
	}
}

// Missed takes the restored entries up to Path, and returns those that were written after the reader
// had passed their place, in the order in which it must pass them. It may modify restored.
func (l *LogCursor) Missed(restored []*Cell) []*Cell {
	if len(l.Path) != entryPathLen {
		return nil
	}
	if l.restored == "" && sortKeyOf(l.Path).seq >= restoredSeq { // version 0.5 has returned the position
		for _, c := range restored {
			l.Pass(c)
		}
	}
	seen := max(l.restored, l.appendOrder())
	restored = slices.DeleteFunc(restored, func(c *Cell) bool { return writeOrder(c.HLC, c.Path) <= seen })
	slices.SortStableFunc(restored, func(a, b *Cell) int { return cmp.Compare(a.HLC, b.HLC) })
	return restored
}

// appendOrder returns the writeOrder that the entry at Path has if it was appended.
func (l LogCursor) appendOrder() string { return writeOrder(sortKeyOf(l.Path).at, l.Path) }

// writeOrder returns a text that sorts entries by the time of their writes.
func writeOrder(at HLC, path string) string {
	return string(binary.BigEndian.AppendUint64(make([]byte, 0, 8), uint64(at))) + path
}
