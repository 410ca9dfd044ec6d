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
	if ch.former || len(cleared) > batchSize || !slices.ContainsFunc(ch.removed, isCounter) || isAdd(ch) {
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

// isAdd reports whether ch has only replaced one cell, as most changes of a counter do.
func isAdd(ch change) bool {
	return len(ch.added) == 1 && len(ch.removed) == 1 && ch.added[0].Path == ch.removed[0].Path
}

// correctionsAcross is like [tally.correctionsTo], but restores the cleared amounts in full, and then reverts
// the adds that want lacks. That does not change the value of any correction. Unlike net amounts, however,
// both parts only grow as a repair reaches further back, so that the repair with the earliest time wins over
// concurrent ones.
func (t tally) correctionsAcross(cleared, want tally) tally {
	floor := make(tally)
	for series, amount := range cleared {
		floor[correctionOf(series)] = sum(amount, negated(excess(sum(t[series], amount), want[series])))
	}
	if gross := t.correctionsTo(want, floor); len(gross) <= batchSize {
		return gross
	}
	return t.correctionsTo(want, nil) // reads would see the states between several ops
}
