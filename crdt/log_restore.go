package crdt

import (
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
)

const (
	// restoredSeq is set in the seq of a restored entry's sort key.
	restoredSeq = 1 << 63
	// restoreGap is how many logical ticks a restore leaves free before the appended entries. Each writer that
	// continues the restore takes one.
	restoreGap = 1 << 12
)

// LogRestore adds an entry from a backup to a log, after the other restored entries. The first one goes before the
// appended entries that are present or whose timestamp is at least before, or to the end of the log if before is zero.
// LogRestore removes nothing: reads hide the entries that exceed the capacity, and the next append removes them.
// Like [Draft.Rewrite], it is not covered by the compatibility promise.
func (d *Draft) LogRestore(key string, value []byte, before HLC) error {
	if err := d.checkKind(key, KindLog); err != nil {
		return err
	}
	delete(d.logs, key)
	if d.restoredKey != key {
		d.restoredKey, d.restoredAt = key, d.restoredTime(key, before)
	}
	return d.addEntry(key, restoredSortKey(d.restoredAt, d.nextDot()), value)
}

func restoredSortKey(at HLC, dot Dot) sortKey { return sortKey{at, dot.Inc, restoredSeq | dot.Seq} }

// restoredTime returns the timestamp in the sort key of a log's next restored entry.
func (d *Draft) restoredTime(key string, before HLC) HLC {
	if before == 0 {
		return d.at
	}
	first := min(d.at, before)
	var own, other HLC // the latest timestamps of restored entries
	for c := range d.cellsUnder(key, entryPrefix, KindLog) {
		switch k := sortKeyOf(c.Path); {
		case k.seq < restoredSeq:
			first = min(first, k.at)
		case k.inc == d.r.Inc():
			own = max(own, k.at)
		default:
			other = max(other, k.at)
		}
	}
	if other > own { // concurrent restores usually tie, and then do not interleave
		return other + 1
	}
	return cmp.Or(own, max(first, restoreGap+1)-restoreGap)
}

// IsRestoredEntry reports whether [Draft.LogRestore] has written c. It is not covered by the compatibility promise.
func IsRestoredEntry(c *Cell) bool {
	return c.Kind == KindLog && sortKeyOf(c.Path).seq >= restoredSeq
}

// isInserted is like [IsRestoredEntry], but false for a copy of the entry, such as an undo writes.
func isInserted(c *Cell) bool {
	k := sortKeyOf(c.Path)
	return c.Kind == KindLog && k == restoredSortKey(k.at, c.Dot)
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
	if l.restored != "" && l.restored > l.appendOrder() {
		return l.Path + l.restored
	}
	return l.Path
}

// Pass advances the cursor over the entry c.
func (l *LogCursor) Pass(c *Cell) {
	l.Path = max(l.Path, c.Path)
	if isInserted(c) {
		l.restored = max(l.restored, writeOrder(c.HLC, c.Path))
	}
}

// Missed returns the restored entries that were written after the cursor had advanced beyond their paths,
// oldest write first. It reads the log's cells only as far back as the last write that the cursor has seen.
func (l LogCursor) Missed(newestFirst iter.Seq[*Cell]) (missed []*Cell) {
	if len(l.Path) != entryPathLen {
		return nil
	}
	seen := max(l.restored, l.appendOrder())
	v := varintReader{[]byte(seen)}
	seenAt := HLC(v.fixed())
	for c := range newestFirst {
		if c.HLC < seenAt && !c.Annotation() {
			break
		}
		if c.Path <= l.Path && isInserted(c) && (c.HLC > seenAt || c.Path > seen[min(len(seen), 8):]) {
			missed = append(missed, c)
		}
	}
	slices.Reverse(missed)
	return missed
}

// appendOrder returns the writeOrder that the entry at Path has if it was appended.
func (l LogCursor) appendOrder() string { return writeOrder(sortKeyOf(l.Path).at, l.Path) }

// writeOrder returns a text that sorts entries by the time of their writes.
func writeOrder(at HLC, path string) string {
	return string(binary.BigEndian.AppendUint64(make([]byte, 0, 8), uint64(at))) + path
}
