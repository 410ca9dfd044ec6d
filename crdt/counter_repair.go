package crdt

import (
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/reversal"
)

// A repair writes the cells of chains that no process continues. Their running totals give the repaired value
// to version 0.5, which reads nothing else.
const (
	// recordInc is the incarnation of the chains whose totals are followed by a record, which later versions read instead.
	recordInc = math.MaxUint64
	// plainInc is the incarnation of the chains without a record.
	plainInc = reversal.PlainInc
	// repairSeq is set in the sequence number of both kinds, because a reset prunes low numbers from its baseline.
	repairSeq = 1 << 63
)

var checkpointChain, revertedChain = chain{recordInc, repairSeq}, chain{recordInc, repairSeq + 1}

// IsCheckpoint reports whether c holds the checkpoint of a counter. Like [Draft.Rewrite], it is not covered by
// the compatibility promise.
func IsCheckpoint(c *Cell) bool {
	ch, _ := chainOf(c.Path)
	return c.Kind == KindCounter && ch == checkpointChain
}

// repairPrefix starts the paths of the totals of plainInc and recordInc.
var repairPrefix = actorPath(totalPrefix, plainInc)[:len(totalPrefix)+7]

// IsBookkeeping reports whether c is the baseline of a counter or the cell of a repair, and so may count
// toward [RepairOverhead]. It is not covered by the compatibility promise.
func IsBookkeeping(c *Cell) bool {
	return c.Kind == KindCounter && (c.Path == baselinePath || strings.HasPrefix(c.Path, repairPrefix))
}

// RepairOverhead is [Draft.RepairOverhead] for cells that have no pending changes.
// It is not covered by the compatibility promise.
func RepairOverhead(cells Cells, key string, visible func(*Cell) bool) (bytes int64, repaired bool) {
	d := Draft{r: &Replica{cells: cells}, visible: visible}
	return d.RepairOverhead(key)
}

// RepairOverhead reports whether a counter has visible repair cells, and if so, returns their size and that of the baseline.
// If the counter has no other cells, the size omits one total, so that the counter takes as much quota as one with a single writer.
// It is not covered by the compatibility promise.
func (d *Draft) RepairOverhead(key string) (bytes int64, repaired bool) {
	hidden := func(c *Cell) bool { return !d.isNew(c) && !d.visible(c) }
	repairs := slices.DeleteFunc(slices.Collect(d.cellsUnder(key, repairPrefix, KindCounter)), hidden)
	if len(repairs) == 0 {
		return 0, false
	}
	first := slices.MinFunc(repairs, ComparePaths)
	for _, c := range append(repairs, slices.DeleteFunc(d.cellsAt(key, baselinePath, KindCounter), hidden)...) {
		bytes += int64(len(c.Key) + len(c.Path) + len(c.Value))
	}
	for c := range d.cellsUnder(key, "", KindCounter) {
		if !IsBookkeeping(c) && !hidden(c) {
			return bytes, true
		}
	}
	return bytes - int64(len(key)+len(first.Path)+len(first.Value)-len(recordOf(first))), true
}

// recordOf returns the record that follows the totals in the cell of a repair.
func recordOf(c *Cell) []byte {
	v := varintReader{c.Value}
	v.next()
	v.next()
	return v.b
}

// CounterParts returns the parts of [Resolution.CounterValue]. Like [Draft.Rewrite], it is not covered by
// the compatibility promise.
func (r *Resolution) CounterParts(cells iter.Seq[*Cell], visible func(*Cell) bool) reversal.Counter {
	return r.counterOf(cells, visible).parts()
}

func (c counter) parts() reversal.Counter {
	initial := c.totals[chain{}]
	parts := reversal.Counter{Initial: int64(initial.plus - initial.minus), Totals: addsUpTo(c.totals), Baseline: addsUpTo(c.base)}
	parts.Plain = reversal.Totals{math.MaxUint64, math.MaxUint64}
	if sum, ok := c.plainSum(); ok {
		parts.Plain = reversal.Totals{sum.plus, sum.minus}
	}
	for _, cell := range slices.SortedFunc(slices.Values(c.repairs), func(a, b *Cell) int { return b.Compare(a) }) {
		if ch, _ := chainOf(cell.Path); ch == checkpointChain {
			if checkpoint, ok := reversal.DecodeCheckpoint(recordOf(cell)); ok {
				parts.Checkpoints = append(parts.Checkpoints, checkpoint)
			}
		} else if reverted, ok := reversal.DecodeReverted(recordOf(cell)); ok {
			parts.Reverted = parts.Reverted.Union(reverted)
		}
	}
	return parts
}

// addsUpTo returns the adds in the running totals of processes.
func addsUpTo(totals map[chain]total) reversal.Set {
	ends := make(map[reversal.Series]reversal.Totals, len(totals))
	for ch, t := range totals {
		if ch.Inc != recordInc && ch != (chain{}) {
			ends[reversal.Series{Inc: uint64(ch.Inc), Seq: ch.Seq}] = reversal.Totals{t.plus, t.minus}
		}
	}
	return reversal.UpTo(ends)
}

// RepairCounter writes a repair of a counter. If increment is true, its cells have a base, as in
// [Draft.Increment]. Like [Draft.Rewrite], it is not covered by the compatibility promise.
func (d *Draft) RepairCounter(key string, r reversal.Repair, increment bool) (err error) {
	var base *Cell
	if increment {
		base, err = d.baseFor(key, d.inspect(key))
	} else {
		err = d.checkKind(key, KindCounter)
	}
	if err == nil && len(r.Baseline) > 0 {
		err = d.raiseBaseline(key, r.Baseline)
	}
	if err != nil {
		return err
	}
	res := d.inspect(key).res
	c := res.counterOf(d.cellsUnder(key, "", KindCounter), func(c *Cell) bool { return d.shows(res, c) })
	missing, ok := c.parts().Plain.Toward(r.Value)
	if !ok {
		return errCounterRange
	}
	write := func(ch chain, record []byte) error {
		old := c.totals[ch].max(c.base[ch])
		next := missing.Plus(reversal.Totals{old.plus, old.minus})
		if max(next[0], next[1]) == math.MaxUint64 {
			return errCounterRange
		}
		missing = reversal.Totals{} // one cell adds it
		return d.replaceChain(key, base, ch, append(total{next[0], next[1]}.append(nil), record...))
	}
	if r.Plain && len(c.repairs) == 0 {
		return write(chain{plainInc, repairSeq | r.PlainID}, nil)
	}
	if r.Checkpoint != nil {
		err = write(checkpointChain, r.Checkpoint.Append(nil))
	}
	if err == nil && r.Reverted != nil {
		err = write(revertedChain, reversal.AppendReverted(nil, r.Reverted))
	}
	return err
}

// raiseBaseline keeps deleted adds from coming back with the next add of a writer that has missed the delete.
func (d *Draft) raiseBaseline(key string, deleted reversal.Set) error {
	base := counterOf(slices.Values(d.cellsAt(key, baselinePath, KindCounter))).base
	for series, end := range deleted.Ends() {
		base.raise(chain{Inc(series.Inc), series.Seq}, total{end[0], end[1]})
	}
	return d.replace(key, baselinePath, KindCounter, base.encode(), Lifetime{})
}

// replaceChain replaces the cells of ch, under any base, with one. base is nil unless that is an increment.
func (d *Draft) replaceChain(key string, base *Cell, ch chain, value []byte) error {
	err := d.removeAll(func(yield func(*Cell) bool) {
		for cell := range d.cellsUnder(key, "", KindCounter) {
			if of, _ := chainOf(cell.Path); of == ch && !yield(cell) {
				return
			}
		}
	})
	if err != nil {
		return err
	}
	cell := Cell{Key: key, Path: ch.path(), Kind: KindCounter, Value: value}
	if base != nil {
		cell.Path, cell.Flags = incrementPath(base.Dot, ch), FlagAnnotation
	}
	return d.add(cell)
}
