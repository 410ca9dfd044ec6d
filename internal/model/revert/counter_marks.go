package revert

import (
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/reversal"
)

// profiles holds marks or sets of positions, by the ID of the correction of their series.
type profiles map[crdt.Dot]reversal.Profile

func positionOf(t crdt.Total) reversal.Totals { return reversal.Totals{t.Plus, t.Minus} }

// live returns the positions of the adds that reads of v sum up, before any correction.
func (v Value) live() profiles {
	live := make(profiles)
	for series, total := range v.tally {
		if !isCorrection(series) && series != (crdt.Dot{}) {
			base := v.baseline[series]
			live[correctionOf(series)] = reversal.Range(positionOf(base), positionOf(sum(base, total)))
		}
	}
	return live
}

// counted returns the positions of the adds that make up v.
func (v Value) counted() profiles {
	if v.merged != nil {
		return v.merged
	}
	counted := v.live()
	for id, set := range counted {
		counted[id] = reversal.Without(set, v.marks[id])
	}
	return counted
}

// marksFor returns the marks of the corrections that turn v into want.
func (v Value) marksFor(want Value) profiles {
	marks := make(profiles)
	for _, known := range []profiles{v.marks, want.marks} { // a delete or reset may have removed those of want
		for id, m := range known {
			marks[id] = reversal.Max(marks[id], m).Limited()
		}
	}
	counted := want.counted()
	for id, live := range v.live() {
		marks[id] = reversal.Keep(marks[id], live, counted[id]).Limited()
	}
	for series, base := range v.baseline { // a reset keeps the amounts of corrections, but not their marks
		marks.forget(series, base)
	}
	return marks
}

// forget makes the positions of a series below end unknown.
func (p profiles) forget(series crdt.Dot, end crdt.Total) {
	if !isCorrection(series) {
		id := correctionOf(series)
		p[id] = p[id].Forget(positionOf(end)).Limited()
	}
}

// revert changes p, the positions that a merge keeps, to revert a span of mistakes.
func (p profiles) revert(before, after Value) {
	was := before.counted()
	for id, is := range after.counted() {
		p[id] = reversal.Without(p[id], reversal.Without(is, was[id])).Limited()
		was[id] = reversal.Without(was[id], is)
	}
	for id, lost := range was {
		p[id] = reversal.Max(p[id], lost).Limited()
	}
}

// drop removes the positions of a deleted total from p.
func (p profiles) drop(series crdt.Dot, total crdt.Total) {
	if !isCorrection(series) {
		id := correctionOf(series)
		p[id] = reversal.Without(p[id], reversal.Range(reversal.Totals{}, positionOf(total)))
	}
}
