package revert

import "github.com/meshkv/meshkv/internal/reversal"

// A ledger sums up the spans that a [merger] has passed.
type ledger struct {
	adds     reversal.Totals
	appeared reversal.Set // the adds of the series whose first cell an unselected add has written
	added    bool         // there was an unselected add

	// repaired is the effect of the unselected repairs, apart from what they have done about the selected changes.
	repaired int64
	// Each add that such a repair has touched is in one of these sets. A reverted add stays so. A restored one is
	// removed again if it was itself a mistake.
	reverted, restored, removed reversal.Set
	// disputed has the adds that one repair has restored, and a later one has reverted. If a mistake has removed such
	// an add, it is doubtful: the later repair may have been meant for the add, or for the earlier repair.
	disputed, doubtful reversal.Set
	// unexplained is set by a repair that does not name its adds, such as one by version 0.5.
	unexplained bool
}

// noteAdds takes a span of adds, and returns them. It reports false if the counter has expired within the span.
func (l *ledger) noteAdds(before, after reversal.Counter) (added reversal.Set, ok bool) {
	lostCheckpoint := len(before.Checkpoints) > 0 && len(after.Checkpoints) == 0
	if lostCheckpoint || before.Initial != after.Initial || len(before.Totals.Without(after.Totals)) > 0 {
		return nil, false
	}
	added = after.Counted().Without(before.Counted()).Filter(func(s reversal.Series) bool { return !isPlainRepair(s) })
	l.adds, l.added = l.adds.Plus(added.Sum()), l.added || len(added) > 0
	isNew := func(s reversal.Series) bool { _, existed := before.Totals[s]; return !existed }
	l.appeared = l.appeared.Union(added.Filter(isNew)).Limited()
	return added, true
}

// noteRepair takes an unselected repair, which has changed the value by the given amount.
func (l *ledger) noteRepair(gained, lost reversal.Set, change int64) {
	touched := l.touched()
	all := touched.Union(gained).Union(lost)
	isNamed := gained.Sum().Net()-lost.Sum().Net() == change && len(gained.Filter(isPlainRepair)) == 0
	if !isNamed || all.Limited().Sum() != all.Sum() {
		l.unexplained = true
		return
	}
	l.repaired += change
	l.disputed = l.disputed.Union(gained.Intersect(l.reverted))
	l.reverted, l.restored = l.reverted.Union(lost.Without(touched)), l.restored.Union(gained.Without(touched))
}

// noteMistake takes a span of selected changes, so that what a repair has already done about them is not done twice.
func (l *ledger) noteMistake(gained, lost reversal.Set) {
	l.doubtful = l.doubtful.Without(gained).Union(lost.Intersect(l.disputed))
	l.repaired += gained.Intersect(l.reverted.Union(l.removed)).Sum().Net() - lost.Intersect(l.reverted.Union(l.restored)).Sum().Net()
	l.restored, l.removed = l.restored.Without(gained).Union(l.removed.Intersect(lost)), l.removed.Without(lost).Union(l.restored.Intersect(gained))
}

func (l *ledger) touched() reversal.Set { return l.reverted.Union(l.restored).Union(l.removed) }

func isPlainRepair(s reversal.Series) bool { return s.Inc == reversal.PlainInc }
