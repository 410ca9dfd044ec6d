package crdt

import (
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
)

// Cell paths of a log.
const (
	entryPrefix = "e" // prefix of an entry's path; HLC, incarnation and seq (24 bytes) follow as the sort key
	capPath     = "c" // path of the cell that stores the log's capacity

	entryPathLen = len(entryPrefix) + 24
)

// A sortKey orders the entries of a log. That of an appended entry holds the timestamp and the dot of the append.
type sortKey struct {
	at  HLC
	inc Inc
	seq uint64
}

func (k sortKey) path() string {
	path := binary.BigEndian.AppendUint64([]byte(entryPrefix), uint64(k.at))
	path = binary.BigEndian.AppendUint64(path, uint64(k.inc))
	return string(binary.BigEndian.AppendUint64(path, k.seq))
}

// sortKeyOf is the inverse of sortKey.path. It returns zero for any other path.
func sortKeyOf(path string) sortKey {
	if len(path) != entryPathLen {
		return sortKey{}
	}
	v := varintReader{[]byte(path[len(entryPrefix):])}
	return sortKey{HLC(v.fixed()), Inc(v.fixed()), v.fixed()}
}

// MaxLogCap is the maximum and default number of entries that a log keeps.
const MaxLogCap = 4096

// LogAppend appends an entry to a log and removes the oldest observed entries that
// exceed its capacity. Entries are ordered by HLC, so an entry sorts after every entry
// that its writer had observed.
func (d *Draft) LogAppend(key string, value []byte) error {
	if err := d.checkKind(key, KindLog); err != nil {
		return err
	}
	if err := d.trimLog(key, 1); err != nil {
		return err
	}
	dot := d.nextDot()
	if err := d.addEntry(key, sortKey{d.at, dot.Inc, dot.Seq}, value); err != nil {
		return err
	}
	d.logs[key].entries++
	d.logs[key].appended++
	return nil
}

func (d *Draft) addEntry(key string, at sortKey, value []byte) error {
	return d.add(Cell{Key: key, Path: at.path(), Kind: KindLog, Value: value})
}

// LogCap sets the number of entries that a log keeps, from 1 to MaxLogCap (the
// default).
func (d *Draft) LogCap(key string, n int) error {
	if err := d.checkKind(key, KindLog); err != nil {
		return err
	}
	if n < 1 || n > MaxLogCap {
		return fmt.Errorf("%w: a log keeps 1 to %d entries, not %d", ErrRange, MaxLogCap, n)
	}
	if err := d.replace(key, capPath, KindLog, binary.AppendUvarint(nil, uint64(n)), Lifetime{}); err != nil {
		return err
	}
	return d.trimLog(key, 0)
}

// A draftLog describes a log with a draft's changes applied.
type draftLog struct {
	entries  int     // number of entries, including hidden ones
	appended int     // number of entries that the draft has appended
	oldest   []*Cell // the next entries to evict
}

// trimLog removes a log's entries in [EvictionOrder], to make room for the number of new
// entries given by more.
//
// It stops at MaxRemoves, the most cells that one op may remove. The log can then
// remain over its capacity, for example after a partition in which both sides filled
// it. Reads hide the excess entries, and later appends remove them.
func (d *Draft) trimLog(key string, more int) error {
	caps := d.cellsAt(key, capPath, KindLog)
	log := d.logs[key]
	if log == nil {
		log = &draftLog{entries: d.countCells(key, KindLog) - len(caps)}
	}
	caps = slices.DeleteFunc(caps, func(c *Cell) bool { return !d.isNew(c) && !d.visible(c) }) // they have expired with the key
	n := min(max(log.entries+more-logCap(caps), 0), MaxRemoves-d.removals)
	if n > len(log.oldest) {
		// Each search first skips the entries that the draft has removed. Reading as many
		// entries ahead as it has appended keeps the total cost linear.
		log.oldest = nil
		entries := d.cellsUnder(key, entryPrefix, KindLog) // in path order: the replica's entries precede the draft's
		for c := range EvictionOrder(entries, d.mayHaveRestored(key)) {
			if log.oldest = append(log.oldest, c); len(log.oldest) == n+log.appended {
				break
			}
		}
		n = min(n, len(log.oldest))
	}
	for _, c := range log.oldest[:n] {
		if err := d.remove(c); err != nil {
			return err
		}
	}
	if d.logs == nil {
		d.logs = make(map[string]*draftLog)
	}
	log.entries, log.oldest = log.entries-n, log.oldest[n:]
	d.logs[key] = log
	return nil
}

// countCells returns the number of cells of the given key and kind, with the draft's changes applied.
func (d *Draft) countCells(key string, kind Kind) int {
	count := func(cells []*Cell) (n int) {
		for _, c := range cells {
			if c.Kind == kind && c.Key == key {
				n++
			}
		}
		return n
	}
	changed := count(d.addedOf(key)) - count(d.removed)
	if cells, ok := d.r.cells.(indexedCells); ok {
		return cells.CountCells(key, kind) + changed
	}
	return count(d.r.cells.ByKey(key)) + changed
}

// logCap returns the capacity stored in the newest of a log's capPath cells, or
// MaxLogCap if there are none.
func logCap(cells []*Cell) int {
	newest := newestOf(cells)
	if newest == nil {
		return MaxLogCap
	}
	v := varintReader{newest.Value}
	return int(min(max(v.next(), 1), MaxLogCap))
}

// LogEntries returns the visible entries of the log made of cells, oldest first. cells
// must be in ComparePaths order. If concurrent appends have exceeded the capacity, it
// omits the entries that the next append would evict.
func LogEntries(cells iter.Seq[*Cell]) []*Cell {
	var entries, caps []*Cell
	for c := range cells {
		switch {
		case c.Kind != KindLog:
		case c.Path == capPath:
			caps = append(caps, c)
		default:
			entries = append(entries, c)
		}
	}
	excess := len(entries) - logCap(caps)
	if excess <= 0 {
		return entries
	}
	kept := slices.Collect(EvictionOrder(slices.Values(entries), true))[excess:]
	slices.SortFunc(kept, ComparePaths)
	return kept
}

// CapOf returns the capacity of the log made of cells.
func CapOf(cells iter.Seq[*Cell]) int {
	var caps []*Cell
	for c := range cells {
		if c.Kind == KindLog && c.Path == capPath {
			caps = append(caps, c)
		}
	}
	return logCap(caps)
}
