package crdt

import (
	"iter"
	"maps"
	"slices"

	"github.com/meshkv/meshkv/internal/reversal"
)

// Rewrite removes exactly the given live cells, and adds copies of other cells with new dots. It
// exists for meshkv's undo, and is not covered by the compatibility promise. Unlike the other
// methods of a Draft, it checks no types and leaves concurrent cells in place.
func (d *Draft) Rewrite(remove []*Cell, add []Cell) error {
	for _, c := range remove {
		if err := d.remove(c); err != nil {
			return err
		}
	}
	d.keyTTL = 0
	for _, c := range add {
		if err := d.add(c); err != nil {
			return err
		}
	}
	return nil
}

// A Total holds the sums of the increments and of the decrements in one series of adds to a
// counter. Like [Draft.Rewrite], it is not covered by the compatibility promise.
type Total struct{ Plus, Minus uint64 }

// CounterTotals returns the parts of [Resolution.CounterValue]: the running total of each series,
// the totals at the last reset, which reads subtract, and the marks of [Draft.SetTotals]. The zero Dot
// stands for the register that increments add to. Like [Draft.Rewrite], it is not covered by the compatibility promise.
func (r *Resolution) CounterTotals(cells iter.Seq[*Cell], visible func(*Cell) bool) (totals, baseline map[Dot]Total, marks map[Dot]reversal.Profile) {
	export := func(from map[chain]total) map[Dot]Total {
		to := make(map[Dot]Total, len(from))
		for series, t := range from {
			to[Dot(series)] = Total{t.plus, t.minus}
		}
		return to
	}
	c := r.counterOf(cells, visible)
	marks = make(map[Dot]reversal.Profile, len(c.marks))
	for series, m := range c.marks {
		marks[Dot(series)] = m
	}
	return export(c.totals), export(c.base), marks
}

// SetTotals writes running totals that correct a counter, each followed by the marks of what it has
// reverted. Reads take the highest total of a series, plus the amounts that only concurrent totals
// have marked, so an add that several replicas revert is subtracted once. No writer may use these
// series for its own adds. If increment is true, the totals have a base, as in [Draft.Increment].
// Like [Draft.Rewrite], SetTotals is not covered by the compatibility promise.
func (d *Draft) SetTotals(key string, totals map[Dot]Total, marks map[Dot]reversal.Profile, increment bool) error {
	var base *Cell
	var err error
	if increment {
		base, err = d.baseFor(key, d.inspect(key))
	} else {
		err = d.checkKind(key, KindCounter)
	}
	if err != nil {
		return err
	}
	// Reads would take an older version under another path for a concurrent one.
	older := slices.DeleteFunc(slices.Collect(d.cellsUnder(key, "", KindCounter)), func(c *Cell) bool {
		series, ok := chainOf(c.Path)
		_, written := totals[Dot(series)]
		return !ok || !written
	})
	if err := d.removeAll(slices.Values(older)); err != nil {
		return err
	}
	for _, series := range slices.SortedFunc(maps.Keys(totals), Dot.Compare) {
		path, life := chain(series).path(), Lifetime{}
		if increment {
			path, life = incrementPath(base.Dot, chain(series)), Lifetime{Flags: FlagAnnotation}
		}
		value := total{totals[series].Plus, totals[series].Minus}.append(nil)
		if err := d.replace(key, path, KindCounter, marks[series].Append(value), life); err != nil {
			return err
		}
	}
	return nil
}
