package crdt

import (
	"iter"
	"slices"
)

// restoredSeq marks the sort key of a restored entry. The other bits of its seq are an HLC: the time of the backup, with
// the entry's offset within its op as the logical counter.
const restoredSeq = 1 << 63

const _ uint16 = MaxCovers // the highest offset must fit the logical counter

// LogRestore appends an entry from a backup that was taken at savedMs, in Unix milliseconds. The entry sorts like any
// other append, but is evicted before the appends that are newer than savedMs. LogRestore removes nothing; call
// [Draft.TrimRestoredLogs] after the draft's last change. Like [Draft.Rewrite], it is not covered by the compatibility promise.
func (d *Draft) LogRestore(key string, value []byte, savedMs int64) error {
	if err := d.checkKind(key, KindLog); err != nil {
		return err
	}
	delete(d.logs, key)
	if len(d.restoredLogs) == 0 || d.restoredLogs[len(d.restoredLogs)-1] != key {
		d.restoredLogs = append(d.restoredLogs, key)
	}
	saved := HLCAt(min(savedMs, d.at.WallMs()))
	offset := d.seq - d.r.seq
	return d.addEntry(key, sortKey{d.at, d.r.inc, restoredSeq | uint64(saved) | offset}, value)
}

// TrimRestoredLogs removes the entries that exceed the capacity of the logs that [Draft.LogRestore] has added to, up to
// [MaxRemoves]. Reads would hide those entries anyway, but version 0.5 would hide others. It is not covered by the compatibility promise.
func (d *Draft) TrimRestoredLogs() error {
	for _, key := range d.restoredLogs {
		if err := d.trimLog(key, 0); err != nil {
			return err
		}
	}
	return nil
}

// IsRestoredEntry reports whether [Draft.LogRestore] has written c. It is not covered by the compatibility promise.
func IsRestoredEntry(c *Cell) bool {
	return c.Kind == KindLog && sortKeyOf(c.Path).seq >= restoredSeq
}

// EvictionOrder yields a log's entries in the order of their eviction. That is their path order, in which they must be
// given, except that a restored entry is evicted before any append that is newer than its backup.
//
// Looking for restored entries takes a scan of the log, which the caller avoids by passing false for hasRestored.
// EvictionOrder is not covered by the compatibility promise.
func EvictionOrder(entries iter.Seq[*Cell], hasRestored bool) iter.Seq[*Cell] {
	if !hasRestored {
		return entries
	}
	return func(yield func(*Cell) bool) {
		var appended []*Cell // not yielded yet
		for c := range entries {
			if !IsRestoredEntry(c) {
				appended = append(appended, c)
				continue
			}
			savedMs := HLC(sortKeyOf(c.Path).seq &^ restoredSeq).WallMs()
			for len(appended) > 0 && sortKeyOf(appended[0].Path).at.WallMs() <= savedMs {
				if !yield(appended[0]) {
					return
				}
				appended = appended[1:]
			}
			if !yield(c) {
				return
			}
		}
		for _, c := range appended {
			if !yield(c) {
				return
			}
		}
	}
}

// mayHaveRestored returns false if the log at key is known to have no restored entries.
func (d *Draft) mayHaveRestored(key string) bool {
	cells, indexed := d.r.cells.(indexedCells)
	return !indexed || cells.HasRestoredEntries(key) || slices.Contains(d.restoredLogs, key)
}
