package revert

import (
	"maps"
	"math"
	"slices"
	"sort"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/reversal"
)

// A counterEdit is the part of an [Edit] that only a counter needs.
type counterEdit struct {
	repair      *reversal.Repair
	incremented bool // the repair needs a base; see crdt.Draft.Increment
}

// repairCounter plans how to take the counter in the cells kept to want. It reports false if a total would overflow.
func (e *counterEdit) repairCounter(kept []*crdt.Cell, want Value, removed reversal.Removed, nowMs int64) bool {
	have := valueOf(kept, nowMs, false)
	if have.overflows {
		return false
	}
	if have.Kind == crdt.KindCounter && have.Number == want.Number {
		return true
	}
	goal := reversal.Goal{AsOf: want.asOf, Adds: want.counter.Adds()}
	if want.merged != nil {
		goal = *want.merged
	} else {
		goal.Unwanted = have.counter.Adds().Without(goal.Adds)
	}
	goal.Value, goal.Removed = want.Number, removed
	repair, ok := have.counter.Repair(goal)
	// A record must last as long as the adds that it covers, and only increments end with their base.
	e.repair, e.incremented = &repair, want.incremented && len(withoutIncrements(kept).Totals) == 0
	return ok
}

// OmitRecords makes the repair of a counter write only what version 0.5 understands; see [reversal.Repair].
func (e *counterEdit) OmitRecords() {
	if e.repair != nil {
		e.repair.Plain = true
	}
}

// repairOps returns the parts of the repair that fit in one op each. The first one gives the counter its value.
func (e *counterEdit) repairOps() []reversal.Repair {
	const (
		seriesBytes = 64 // in a checkpoint or a baseline, at most
		maxSeries   = crdt.MaxBatchBytes / 8 / seriesBytes
	)
	r := e.repair
	switch {
	case r == nil:
		return nil
	case r.Checkpoint == nil || len(r.Checkpoint.Seen) <= maxSeries:
		return []reversal.Repair{*r}
	}
	checkpoint, baseline, reverted := *r, *r, *r
	checkpoint.Baseline, checkpoint.Reverted = nil, nil
	baseline.Checkpoint, baseline.Reverted = nil, nil
	reverted.Checkpoint, reverted.Baseline = nil, nil
	return []reversal.Repair{checkpoint, baseline, reverted}
}

// withRemoved returns h with the adds that ch has removed.
func withRemoved(h reversal.Removed, ch change) reversal.Removed {
	isAdd := len(ch.added) == 1 && len(ch.removed) == 1 && ch.added[0].Path == ch.removed[0].Path
	if ch.former || isAdd || !slices.ContainsFunc(ch.removed, isCounter) {
		return h
	}
	plain := withoutIncrements(ch.removed)
	h.Cleared = h.Cleared.Union(partsOf(ch.removed...).Seen()).Newest()
	h.Deleted = h.Deleted.Union(plain.Totals).Union(plain.Baseline).Newest()
	return h
}

// endedTotals finds the removed cells of a counter that had no successor. It needs no live cells, which are
// read at another time than the history, and it allows for a successor that has arrived out of order.
type endedTotals struct {
	cells map[crdt.Inc][]*crdt.Cell // by writer, newest first
	paths map[crdt.Dot]string       // of the removed cells whose addition the backward walk has not reached
}

func newEndedTotals() endedTotals {
	return endedTotals{make(map[crdt.Inc][]*crdt.Cell), make(map[crdt.Dot]string)}
}

// back records the step that precedes those already recorded.
func (e endedTotals) back(step Step) {
	for _, c := range step.Removed {
		e.paths[c.Dot] = c.Path
		if isCounter(c) {
			e.cells[c.Dot.Inc] = slices.Insert(e.cells[c.Dot.Inc], e.firstBefore(c.Dot), c)
		}
	}
	for _, dot := range step.Added {
		path, known := e.paths[dot] // a cell that was never removed may succeed any earlier one
		delete(e.paths, dot)
		cells, i := e.cells[dot.Inc], e.firstBefore(dot)
		left := slices.DeleteFunc(cells[i:], func(c *crdt.Cell) bool { return !known || c.Path == path })
		e.cells[dot.Inc] = cells[:i+len(left)]
	}
}

// firstBefore returns the index at which the older cells of dot's writer start.
func (e endedTotals) firstBefore(dot crdt.Dot) int {
	cells := e.cells[dot.Inc]
	return sort.Search(len(cells), func(i int) bool { return cells[i].Dot.Seq < dot.Seq })
}

// adds returns the adds that come back if a writer has missed the removal of its total.
func (e endedTotals) adds() reversal.Set {
	parts := withoutIncrements(slices.Concat(slices.Collect(maps.Values(e.cells))...))
	return parts.Totals.Union(parts.Baseline)
}

// partsOf decodes the cells of a counter, whether or not they are visible.
func partsOf(cells ...*crdt.Cell) reversal.Counter {
	return crdt.ResolveCells(nil).CounterParts(slices.Values(cells), func(*crdt.Cell) bool { return true })
}

func withoutIncrements(cells []*crdt.Cell) reversal.Counter {
	return partsOf(slices.DeleteFunc(slices.Clone(cells), isIncrement)...)
}

// newestWrite returns the highest timestamp among cells.
func newestWrite(cells []*crdt.Cell) (newest uint64) {
	for _, c := range cells {
		newest = max(newest, uint64(c.HLC))
	}
	return newest
}

// netOf returns the value of a counter with the given totals. It reports false if a read would overflow.
func netOf(t reversal.Totals) (n int64, ok bool) {
	n = t.Net()
	return n, max(t[0], t[1]) < math.MaxUint64 && n < 0 == (t[0] < t[1])
}

func isCounter(c *crdt.Cell) bool { return c.Kind == crdt.KindCounter }

// isRepair reports whether a repair of a counter has written c.
func isRepair(c *crdt.Cell) bool {
	parts := partsOf(c)
	return len(parts.Checkpoints) > 0 || parts.Reverted != nil
}

func isIncrement(c *crdt.Cell) bool { return isCounter(c) && c.Annotation() }
