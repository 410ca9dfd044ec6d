package undolog

import (
	"cmp"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// maxMergedBytes limits the memory of the steps of one key that are merged. A key with more has only its own steps.
const maxMergedBytes = 32 << 20

// mergeBorrowed moves the key's steps from the sorter to t.merged, and merges the borrowed ones into them.
func (t *Timeline) mergeBorrowed() {
	var own, borrowed []Step
	sorter, size := &t.scan.sorter, 0
	for c, ok := sorter.peek(); ok && c.Key == t.Key && c.Block != predecessorBlock; c, ok = sorter.peek() {
		if size > maxMergedBytes && c.Block == borrowedBlock {
			sorter.skip()
			continue
		} else if size > maxMergedBytes {
			break
		}
		s := t.pop(c)
		size += s.size()
		if c.Block == borrowedBlock {
			s.Removed = slices.DeleteFunc(s.Removed, func(c *crdt.Cell) bool { return t.scan.removedEarlier.has(c.Dot, "") })
			borrowed = append(borrowed, s)
		} else {
			own = append(own, s)
		}
	}
	slices.Reverse(own)
	slices.Reverse(borrowed)
	t.merged = own
	if size <= maxMergedBytes {
		t.merged = merge(own, borrowed, t.Live, t.scan.query.AtMs, t.Keeps)
	}
}

// size estimates the memory of s.
func (s *Step) size() int {
	n := 2*cellOverhead + len(s.Added)*cellOverhead/4
	for _, c := range s.Removed {
		n += sizeOf(c)
	}
	return n
}

// A mergedStep is a step whose cells are being divided among the steps that have them too.
type mergedStep struct {
	Step
	after   []*mergedStep // the concurrent steps that have taken some of its removed cells
	twins   []Step        // the concurrent deletes of its removed cells
	rank    int           // see claimRank
	ordered bool
}

// merge returns the steps of a key after atMs, as if every write had arrived in time. In the result, each cell is
// added at most once, and before it is removed. All lists are oldest first. Borrowed steps must be timely, and
// may precede atMs. keeps is [Timeline.Keeps].
//
// A cell belongs to a timely step if there is one. The own steps keep the rest, so the result always leads to the live cells.
func merge(own, borrowed []Step, live []*crdt.Cell, atMs int64, keeps func(*Step) bool) []Step {
	predate(borrowed, own, live, atMs)
	var timely, untimely []*mergedStep
	for _, s := range slices.Concat(own, anchored(borrowed, own, live, atMs)) {
		if s.Timely() {
			timely = append(timely, &mergedStep{Step: s})
		} else {
			untimely = append(untimely, &mergedStep{Step: s})
		}
	}
	steps := slices.Concat(timely, untimely)
	adders := divideAdded(steps)
	for _, s := range timely {
		s.rank = claimRank(&s.Step, atMs, keeps)
	}
	slices.SortStableFunc(timely, func(a, b *mergedStep) int { return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.AtMs, b.AtMs)) })
	removers := divideRemoved(slices.Concat(timely, untimely), keeps == nil)

	var result []Step
	var order func(*mergedStep)
	order = func(s *mergedStep) {
		if s == nil || s.ordered || s.AtMs <= atMs {
			return
		}
		s.ordered = true
		for _, c := range s.Removed {
			order(adders[c.Dot])
		}
		for _, earlier := range s.after {
			order(earlier)
		}
		s.Added = slices.DeleteFunc(s.Added, func(dot crdt.Dot) bool { return removers[dot] != nil && removers[dot].AtMs <= atMs })
		for _, step := range slices.Concat([]Step{s.Step}, s.twins) {
			if len(step.Added)+len(step.Removed) > 0 {
				step.Position = Position{firstSegment, len(result)}
				result = append(result, step)
			}
		}
	}
	slices.SortStableFunc(steps, func(a, b *mergedStep) int { return cmp.Compare(a.AtMs, b.AtMs) })
	for _, s := range steps {
		order(s)
	}
	return result
}

// predate moves the borrowed steps to atMs whose cells the replica had by then, whatever the lender's clock has shown.
func predate(borrowed, own []Step, live []*crdt.Cell, atMs int64) {
	had := setOf(live)
	for _, s := range slices.Backward(own) {
		for _, c := range s.Removed {
			had[c.Dot] = c
		}
		for _, dot := range s.Added {
			delete(had, dot)
		}
	}
	for i := range borrowed {
		if s := &borrowed[i]; slices.ContainsFunc(s.Added, func(dot crdt.Dot) bool { return had[dot] != nil }) {
			s.AtMs = min(s.AtMs, atMs)
		}
	}
}

// anchored returns the borrowed steps that are connected to the own ones, or to nothing else. It omits a write
// that has not arrived yet, and a series of writes that has a gap.
func anchored(borrowed, own []Step, live []*crdt.Cell, atMs int64) []Step {
	// The maps count the steps that account for the start and for the end of each cell.
	starts, ends, isLive := make(map[crdt.Dot]int), make(map[crdt.Dot]int), setOf(live)
	count := func(s *Step, n int) {
		for _, dot := range s.Added {
			starts[dot] += n
		}
		for _, c := range s.Removed {
			ends[c.Dot] += n
		}
	}
	for i := range own {
		count(&own[i], 1)
		for _, c := range own[i].Removed {
			starts[c.Dot]++
		}
	}
	for i := range borrowed {
		count(&borrowed[i], 1)
	}
	loose := func(s Step) bool {
		unended := func(dot crdt.Dot) bool { return ends[dot] == 0 && isLive[dot] == nil }
		unstarted := func(c *crdt.Cell) bool { return isLive[c.Dot] != nil || starts[c.Dot] == 0 && c.HLC.WallMs() > atMs }
		if !slices.ContainsFunc(s.Added, unended) && !slices.ContainsFunc(s.Removed, unstarted) {
			return false
		}
		count(&s, -1)
		return true
	}
	// Omitting a step may loosen the previous or the next one, so the passes go both ways.
	for n := -1; n != len(borrowed); {
		n = len(borrowed)
		for range 2 {
			borrowed = slices.DeleteFunc(borrowed, loose)
			slices.Reverse(borrowed)
		}
	}
	return borrowed
}

// divideAdded leaves each added cell to the first step that has it, and returns those steps. A timely step that loses
// all its added cells is a copy of another one, which gets its removed cells too.
func divideAdded(steps []*mergedStep) map[crdt.Dot]*mergedStep {
	adders := make(map[crdt.Dot]*mergedStep)
	for _, s := range steps {
		var original *mergedStep
		s.Added = slices.DeleteFunc(s.Added, func(dot crdt.Dot) bool {
			if original = adders[dot]; original == nil {
				adders[dot] = s
			}
			return original != nil
		})
		if len(s.Added) == 0 && original != nil && !s.Reconciled() {
			original.Removed, s.Removed = append(original.Removed, s.Removed...), nil
		}
	}
	return adders
}

// claimRank orders concurrent steps by their claim to a cell that both have removed. The cell must not return if a step
// before the period has removed it, or a delete that stays in effect. A delete has lost to a concurrent put, and so precedes it.
func claimRank(s *Step, atMs int64, keeps func(*Step) bool) int {
	switch {
	case s.AtMs <= atMs:
		return 0
	case len(s.Added) > 0:
		return 3
	case keeps != nil && keeps(s):
		return 1
	}
	return 2
}

// divideRemoved leaves each removed cell to the first step that has it, and returns those steps.
//
// With twins, a concurrent delete of the cell directly follows that step, so that a list of changes has both.
func divideRemoved(steps []*mergedStep, twins bool) map[crdt.Dot]*mergedStep {
	removers := make(map[crdt.Dot]*mergedStep)
	for _, s := range steps {
		s.Removed = slices.DeleteFunc(s.Removed, func(c *crdt.Cell) bool {
			first := removers[c.Dot]
			if first == nil {
				removers[c.Dot] = s
				return false
			}
			isNew := first != s && (len(s.after) == 0 || s.after[len(s.after)-1] != first)
			if isNew {
				s.after = append(s.after, first)
			}
			if twins && len(s.Added) == 0 && s.Timely() && first.Author.Node != s.Author.Node {
				if isNew {
					first.twins = append(first.twins, s.Step)
					first.twins[len(first.twins)-1].Removed = nil
				}
				twin := &first.twins[len(first.twins)-1]
				twin.Removed = append(twin.Removed, c)
			}
			return true
		})
	}
	return removers
}
