package revert

import (
	"encoding/binary"
	"hash/fnv"
	"iter"
	"maps"
	"math"
	"math/big"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/reversal"
)

// A tally holds what each series of adds contributes to a counter. A series is identified by the
// dot of its first add, and the zero dot stands for an initial number.
//
// Each series has one correction: a further series, whose ID is derived from it, and which only
// repairs write. A correction marks the adds that it has reverted, so replicas that make repairs without
// seeing each other revert each add once; see [crdt.Draft.SetTotals].
type tally map[crdt.Dot]crdt.Total

// correctionInc is the incarnation in the ID of every correction. No process has it.
const correctionInc crdt.Inc = math.MaxUint64

func isCorrection(series crdt.Dot) bool { return series.Inc == correctionInc }

// correctionOf returns the ID of the series that corrects the given one. A correction corrects
// itself. The IDs are stored and compared across nodes, so this function must never change.
func correctionOf(series crdt.Dot) crdt.Dot {
	if isCorrection(series) {
		return series
	}
	h := fnv.New64a()
	h.Write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(series.Inc)), series.Seq))
	return crdt.Dot{Inc: correctionInc, Seq: h.Sum64() | 1<<63} // a reset may prune a low number from its baseline
}

// partsOf returns the running totals in cells, and separately their baseline.
func partsOf(cells []*crdt.Cell) (totals, baseline tally) {
	totals, baseline, _ = crdt.ResolveCells(nil).CounterTotals(slices.Values(cells), func(*crdt.Cell) bool { return true })
	return totals, baseline
}

// tallyOf returns the tally of an initial number.
func tallyOf(n int64) tally {
	if n < 0 {
		return tally{{}: {Minus: -uint64(n)}}
	}
	return tally{{}: {Plus: uint64(n)}}
}

// sum adds two totals. A part that overflows becomes math.MaxUint64.
func sum(a, b crdt.Total) crdt.Total {
	return crdt.Total{Plus: a.Plus + min(b.Plus, ^a.Plus), Minus: a.Minus + min(b.Minus, ^a.Minus)}
}

// excess returns by how much each part of a exceeds that of b.
func excess(a, b crdt.Total) crdt.Total {
	return crdt.Total{Plus: a.Plus - min(a.Plus, b.Plus), Minus: a.Minus - min(a.Minus, b.Minus)}
}

func negated(t crdt.Total) crdt.Total { return crdt.Total{Plus: t.Minus, Minus: t.Plus} }

// add adds the parts of other to t.
func (t tally) add(other tally) {
	for series, total := range other {
		t[series] = sum(t[series], total)
	}
}

// number returns the value of the counter. It reports false if a read would overflow.
func (t tally) number() (int64, bool) {
	var all crdt.Total
	for _, part := range t {
		all = sum(all, part)
	}
	n := new(big.Int).SetUint64(all.Plus)
	n.Sub(n, new(big.Int).SetUint64(all.Minus))
	return n.Int64(), n.IsInt64() && max(all.Plus, all.Minus) < math.MaxUint64
}

// correctionsTo returns what the corrections must contribute to give t the value of want. It omits
// those that stay as they are. No correction is lower than its total in floor.
func (t tally) correctionsTo(want, floor tally) tally {
	needed := make(tally)
	for id := range floor {
		needed[id] = crdt.Total{}
	}
	for series, wanted := range want {
		missing := wanted
		if !isCorrection(series) {
			missing = excess(wanted, t[series])
		}
		id := correctionOf(series)
		needed[id] = sum(needed[id], missing)
	}
	for series, have := range t {
		var surplus crdt.Total
		if !isCorrection(series) {
			surplus = excess(have, want[series])
		}
		id := correctionOf(series)
		needed[id] = sum(needed[id], negated(surplus))
	}
	for id, total := range needed {
		// A total can only grow. Raising both of its parts by the same amount keeps its value.
		over, under := excess(t[id], total), excess(floor[id], total)
		raise := max(over.Plus, over.Minus, under.Plus, under.Minus)
		needed[id] = sum(total, crdt.Total{Plus: raise, Minus: raise})
		if needed[id] == t[id] {
			delete(needed, id)
		}
	}
	return needed
}

// batchSize is how many corrections fit in one op, together with a base.
const batchSize = crdt.MaxBatchBytes / (2*crdt.MaxKeyBytes + reversal.MaxBytes)

// batches splits t into parts that fit in one op each.
func (t tally) batches() iter.Seq[tally] {
	return func(yield func(tally) bool) {
		for ids := range slices.Chunk(slices.SortedFunc(maps.Keys(t), crdt.Dot.Compare), batchSize) {
			batch := make(tally, len(ids))
			for _, id := range ids {
				batch[id] = t[id]
			}
			if !yield(batch) {
				return
			}
		}
	}
}

// A counterEdit is the part of an [Edit] that only a counter needs.
type counterEdit struct {
	corrections tally    // the running totals to write
	marks       profiles // what they have reverted
	incremented bool     // they need a base; see crdt.Draft.Increment
}

// restoreCounter completes e for a counter. It reports false if the correction overflows.
//
// A writer that has not seen a delete continues its running total, which brings the whole total
// back. Adding the lost amount would then count it twice. Instead, the deleted totals are written
// again under their own paths, where reads take the higher of two totals. Only the remaining
// difference goes into corrections; see [tally].
func (u *unit) restoreCounter(e *Edit, kept []*crdt.Cell, want Value, nowMs int64) bool {
	_, baseline := partsOf(slices.Concat(kept, u.totals))
	for _, c := range u.totals {
		if !slices.ContainsFunc(kept, hasPath(c.Path)) && !isBelow(c, baseline) {
			restored := copyOf(c)
			e.Add, kept = append(e.Add, restored), append(kept, &restored)
		}
	}
	after := valueOf(kept, nowMs, false)
	switch {
	case after.overflows:
		return false
	case want.tally != nil:
	case after.Kind != 0 && after.Number == want.Number:
		return true
	default:
		want.tally = tallyOf(want.Number)
	}
	e.corrections, e.incremented = after.correctionsAcross(u.cleared, want.tally), want.incremented
	if len(e.corrections) == 0 && after.Kind == 0 { // a counter with the value 0 needs a cell too
		e.corrections[correctionOf(crdt.Dot{})] = crdt.Total{}
	}
	e.marks = after.marksFor(want)
	result := make(tally)
	maps.Copy(result, after.tally)
	fits := true
	for id, total := range e.corrections {
		stored := sum(total, after.baseline[id])
		result[id], e.corrections[id] = total, stored
		fits = fits && max(stored.Plus, stored.Minus) < math.MaxUint64
	}
	n, ok := result.number()
	return fits && ok && n == want.Number
}

// isBelow reports whether c is a running total that a reset has overtaken. If its writer continued it,
// the baseline would swallow the next adds.
func isBelow(c *crdt.Cell, baseline tally) bool {
	totals, _ := partsOf([]*crdt.Cell{c})
	for series, total := range totals {
		if excess(baseline[series], total) != (crdt.Total{}) {
			return true
		}
	}
	return false
}

// isRewritten reports whether c is a correction that added has too, perhaps under another path.
func isRewritten(c *crdt.Cell, added []*crdt.Cell) bool {
	was, _ := partsOf([]*crdt.Cell{c})
	is, _ := partsOf(added)
	for series := range was {
		if _, ok := is[series]; ok && isCorrection(series) {
			return true
		}
	}
	return false
}

func isIncrement(c *crdt.Cell) bool { return isCounter(c) && c.Annotation() }
