// Package reversal defines what a repair, such as an undo or a restore, writes to a counter, and how reads
// merge concurrent repairs. It is pure.
//
// A repair that only reverts adds records them in a [Set]. Reads skip the union of these sets, so an add
// that several replicas revert, or that a concurrent reset clears, is subtracted once.
//
// Any other repair writes a [Checkpoint], which states the value. Of concurrent checkpoints, one wins.
// Reads add to its value the adds that it has not seen, unless another repair has reverted them.
package reversal

import (
	"hash/fnv"
	"math"
	"slices"
)

// A Counter is the decoded state of a counter.
type Counter struct {
	Initial  int64 // the plain value that increments add to
	Totals   Set   // the adds in the writers' running totals
	Baseline Set   // the adds that a reset has cleared
	Reverted Set
	// Checkpoints has several elements, newest first, only after concurrent repairs.
	Checkpoints []Checkpoint
	// Plain is the sum that version 0.5 reads. It takes the cell of a repair for a running total.
	Plain Totals
}

// A Checkpoint replaces all adds that a repair has seen with one value.
type Checkpoint struct {
	Value int64
	// AsOf dates the state that the repair has restored. The earliest checkpoint wins, because its repair has passed
	// the states that the others restore, and so has seen their adds.
	AsOf Age
	// Seen has the adds of all live series, and of each process's newest cleared one.
	Seen Set
	// Adds has the adds that make up Value, as far as they are known. If the checkpoint loses, those that
	// the winner has not seen still count.
	Adds Set
}

// An Age holds two hybrid timestamps: that of the oldest state from which a state derives through checkpoints, and
// that of its own newest write. It is zero for a value from a file, or the maximum if that repair knows nothing of the counter.
type Age [2]uint64

// winner returns the checkpoint in effect. c must have one.
func (c Counter) winner() Checkpoint {
	return slices.MinFunc(c.Checkpoints, func(a, b Checkpoint) int { return slices.Compare(a.AsOf[:], b.AsOf[:]) })
}

// Counted returns the adds that reads sum up, on top of the checkpoint or the initial value.
func (c Counter) Counted() Set {
	counted := c.Totals.Without(c.Baseline)
	if len(c.Checkpoints) > 0 {
		seen := c.winner().Seen
		if len(c.Checkpoints) > 1 {
			newest := seen.newestSeqs() // seen omits the older cleared series of each process
			for _, cp := range c.Checkpoints {
				counted = counted.Union(cp.Adds.Filter(func(s Series) bool { return s.Seq >= newest[s.Inc] }))
			}
		}
		counted = counted.Without(seen)
	}
	return counted.Without(c.Reverted)
}

// Adds returns the known adds that make up the value, including those of the checkpoint.
func (c Counter) Adds() Set {
	if len(c.Checkpoints) == 0 {
		return c.Counted()
	}
	return c.Counted().Union(c.winner().Adds)
}

// Seen returns the adds of which c has any record.
func (c Counter) Seen() Set {
	seen := c.Totals.Union(c.Baseline)
	for _, cp := range c.Checkpoints {
		seen = seen.Union(cp.Seen).Union(cp.Adds)
	}
	return UpTo(seen.Ends())
}

// Sum returns the increments and the decrements that make up the value. A part that overflows is math.MaxUint64.
func (c Counter) Sum() Totals {
	start := c.Initial
	if len(c.Checkpoints) > 0 {
		start = c.winner().Value
	}
	return c.Counted().Sum().Plus(TotalsOf(start))
}

// AsOf returns the [Checkpoint.AsOf] of a repair that returns to c, whose newest write has the given timestamp.
func (c Counter) AsOf(newest uint64) Age {
	if len(c.Checkpoints) > 0 {
		return Age{min(newest, c.winner().AsOf[0]), newest}
	}
	return Age{newest, newest}
}

// A Goal describes the result that a repair wants.
type Goal struct {
	Value    int64
	AsOf     Age // see Checkpoint.AsOf
	Adds     Set // the known adds that make up Value
	Unwanted Set // the adds to revert
	Removed
}

// Removed summarizes the adds that were removed by the changes which a repair passes.
type Removed struct {
	// Cleared has each process's newest series that has been removed. Deleted is the same for the series
	// that come back whole if their writer has missed the removal; those of increments do not.
	Cleared, Deleted Set
	// Ended has the totals that were removed without a successor. The other sets may also have a part of a busy writer's live total.
	Ended Set
}

// A Repair is the write that reaches a [Goal].
type Repair struct {
	Value      int64       // the result
	Checkpoint *Checkpoint // nil if reverting adds suffices
	Reverted   Set         // unless nil, replaces the recorded set
	Baseline   Set         // to be added to the counter's baseline

	// Plain makes the repair add the difference to the series PlainID instead, unless the counter has records. An
	// undo by version 0.5 would copy a deleted record, and assume that it counts as a running total.
	Plain bool
	// PlainID is equal for repairs that must count only once: all checkpoints, or those that revert the same adds.
	PlainID uint64
}

// Repair returns the write that takes c to g. It reports false if a total would overflow.
//
// It prefers reverting adds, which combines with concurrent repairs. That fails if g needs something that c lacks,
// or if the set of reverted adds is too large to store.
func (c Counter) Repair(g Goal) (r Repair, ok bool) {
	r = Repair{Value: g.Value}
	r.Baseline = g.Deleted.Filter(func(s Series) bool { return c.Totals[s].empty() }).Without(c.Baseline)
	hadReverted := len(c.Reverted) > 0
	c.Reverted = c.Reverted.Union(g.Unwanted)
	sum := c.Sum()
	c.Reverted = c.Reverted.Limited()
	reached := sum.Net() == g.Value && !slices.Contains(sum[:], math.MaxUint64)
	if !reached || c.Sum() != sum || len(g.Unwanted) == 0 {
		seen := c.Seen().Union(g.Cleared).Union(g.Adds).Newest().Union(c.Totals).Union(g.Deleted)
		r.Checkpoint = &Checkpoint{Value: g.Value, AsOf: g.AsOf, Seen: UpTo(seen.Ends()), Adds: g.Adds.Limited()}
		c.Reverted = c.Reverted.Without(g.Adds).Limited() // this matters only if the checkpoint loses
	} else {
		id := fnv.New64a()
		id.Write(AppendReverted(nil, g.Unwanted))
		r.PlainID = id.Sum64()
	}
	if hadReverted || len(g.Unwanted) > 0 {
		r.Reverted = c.Reverted
	}
	_, ok = c.Plain.Toward(g.Value)
	return r, ok
}

// Toward returns the smallest amounts whose addition gives t the net value n. It reports false if
// the sum would overflow.
func (t Totals) Toward(n int64) (missing Totals, ok bool) {
	want := TotalsOf(n)
	plus, minus := Totals{t[0]}.Plus(Totals{want[1]})[0], Totals{t[1]}.Plus(Totals{want[0]})[0]
	missing = Totals{minus - min(plus, minus), plus - min(plus, minus)}
	return missing, max(plus, minus) < math.MaxUint64
}
