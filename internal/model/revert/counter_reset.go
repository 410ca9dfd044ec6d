package revert

import (
	"maps"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// maxCleared excludes the amounts that could make a counter overflow.
const maxCleared = 1 << 52

// withCleared returns cleared plus the amounts of the adds that ch has cleared, and that cannot return under
// their own paths: those before a reset, and removed increments. before is the state before ch. It stops
// collecting once the corrections would not fit in one op.
func withCleared(cleared tally, ch change, before []*crdt.Cell) tally {
	if ch.former || len(cleared) > batchSize || !slices.ContainsFunc(ch.removed, isCounter) || replacesOneCell(ch) {
		return cleared
	}
	after := state{heads: slices.Clone(before), outlined: true}
	after.back(change{added: ch.removed, removed: ch.added})
	was, is := valueOf(before, ch.atMs, false), valueOf(after.heads, ch.atMs, false)
	deleted, _ := partsOf(appendDeleted(nil, ch))
	result := make(tally)
	maps.Copy(result, cleared)
	for series, total := range was.tally {
		_, returns := deleted[series]
		amount := excess(total, is.tally[series])
		if size := max(amount.Plus, amount.Minus); !returns && !isCorrection(series) && size > 0 && size < maxCleared {
			result[series] = sum(result[series], amount)
		}
	}
	return result
}

// replacesOneCell reports whether ch has only replaced one cell, as an add does.
func replacesOneCell(ch change) bool {
	return len(ch.added) == 1 && len(ch.removed) == 1 && ch.added[0].Path == ch.removed[0].Path
}

// correctionsAcross is like [tally.correctionsTo], but restores the cleared amounts in full, and then reverts
// the adds that want lacks. That does not change the value of any correction. Unlike net amounts, however,
// both parts only grow as a repair reaches further back, so that the repair with the earliest time wins over
// concurrent ones.
func (v Value) correctionsAcross(cleared, want tally) tally {
	floor := make(tally)
	for series, amount := range cleared {
		if v.tally[series] != (crdt.Total{}) && v.baseline[series] == (crdt.Total{}) {
			continue // the total is back under its own path
		}
		unwanted := excess(sum(v.tally[series], amount), want[series])
		floor[correctionOf(series)] = sum(amount, negated(unwanted))
	}
	if gross := v.tally.correctionsTo(want, floor); len(gross) <= batchSize {
		return gross
	}
	return v.tally.correctionsTo(want, nil) // reads would see the states between several ops
}
