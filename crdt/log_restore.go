package crdt

import (
	"cmp"
	"iter"
	"slices"
)

const (
	// restoredSeq is set in the seq of a restored entry's sort key.
	restoredSeq = 1 << 63
	// restoreGap is how many logical ticks a restore leaves free before the appended entries. A restore
	// uses one tick each time its writer changes.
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
	// Continue after another writer's entries. On a tie, keep this writer's timestamp, so that concurrent restores do not interleave.
	if other > own {
		return other + 1
	}
	return cmp.Or(own, max(first, restoreGap+1)-restoreGap)
}

// IsRestoredEntry reports whether [Draft.LogRestore] has written c. It is not covered by the compatibility promise.
func IsRestoredEntry(c *Cell) bool {
	return c.Kind == KindLog && sortKeyOf(c.Path).seq >= restoredSeq
}

// IsInsertedEntry reports whether a restore has written c with a sort key from before the write. It is false for a
// copy of such an entry, as an undo writes. It is not covered by the compatibility promise.
func IsInsertedEntry(c *Cell) bool {
	if c.Kind != KindLog {
		return false
	}
	k := sortKeyOf(c.Path)
	return k == restoredSortKey(k.at, c.Dot) && k.at < c.HLC
}

// A LogCursor is the position of a reader in a log. A restore inserts entries before those that the reader may have
// passed, so the cursor also records the newest write that the reader has passed.
// It is not covered by the compatibility promise.
type LogCursor struct {
	Path   string  // of the furthest entry that the reader has passed
	newest sortKey // the sort key that the newest write would have if it were an append
}

// ParseLogCursor is the inverse of [LogCursor.String]. It accepts any text, and is not covered by the compatibility promise.
func ParseLogCursor(text string) LogCursor {
	if len(text) != 2*entryPathLen {
		return LogCursor{text, sortKeyOf(text)}
	}
	return LogCursor{text[:entryPathLen], sortKeyOf(text[entryPathLen:])}
}

// String returns the cursor's path, with a suffix if the reader has passed a newer write than the path implies.
// Version 0.5 compares the whole text with paths, and so continues after Path.
func (l LogCursor) String() string {
	if l.newest == sortKeyOf(l.Path) {
		return l.Path
	}
	return l.Path + l.newest.path()
}

// Pass advances the cursor over the entry c.
func (l *LogCursor) Pass(c *Cell) {
	written := sortKeyOf(c.Path)
	if IsInsertedEntry(c) {
		written = writeOrder(c)
	}
	if written.follows(l.newest) {
		l.newest = written
	}
	l.Path = max(l.Path, c.Path)
}

// Missed returns the entries that were inserted after the cursor had advanced beyond their paths, oldest write
// first. It reads the log's cells only as far back as the newest write that the reader has passed.
func (l LogCursor) Missed(newestFirst iter.Seq[*Cell]) (missed []*Cell) {
	for c := range newestFirst {
		if !c.Annotation() && !writeOrder(c).follows(l.newest) {
			break
		}
		if c.Path <= l.Path && IsInsertedEntry(c) {
			missed = append(missed, c)
		}
	}
	slices.Reverse(missed)
	return missed
}

// writeOrder returns the sort key that c would have if it were an appended entry.
func writeOrder(c *Cell) sortKey { return sortKey{c.HLC, c.Dot.Inc, c.Dot.Seq} }

func (k sortKey) follows(other sortKey) bool {
	return cmp.Or(cmp.Compare(k.at, other.at), cmp.Compare(k.inc, other.inc), cmp.Compare(k.seq, other.seq)) > 0
}
