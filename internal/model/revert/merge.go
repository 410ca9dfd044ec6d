package revert

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/internal/reversal"
)

// A merger plans how to revert the selected changes of a counter that others have added to since.
// The counter gets the value before the oldest selected change, plus the unselected adds after it.
//
// It walks back through the changes in spans, which are series of changes with the same role, and
// stops at an unselected change that is not an add, such as a delete.
type merger struct {
	live   []*crdt.Cell
	newest []*crdt.Cell // live, and the cells that the newest change has removed

	role     role  // of the current span
	after    Value // the counter after the current span
	oldestMs int64 // the time of the oldest change so far
	expireMs int64 // the time of the oldest unselected change of the deadline so far, or 0
	stopped  bool
	earlier  bool // a selected change precedes the stop
	// A selected undo may have reverted the changes before a removal, at which the merge stops.
	// Reverting only that undo would bring them back.
	selectsUndo, crossesRemoval bool

	// As of the mistakes so far, goal has the adds that stay, those that go, and those that were removed.
	goal   reversal.Goal
	ledger ledger
	result *mergeResult // as of the oldest selected span so far
}

// A role says what a merge does with a change.
type role uint8

const (
	roleNone    role = iota
	roleMistake      // a selected change
	roleAdd          // an unselected add
	roleRepair       // an unselected change by an undo
)

// A mergeResult describes the oldest selected span, and what has happened since.
type mergeResult struct {
	before      Value
	goal        reversal.Goal
	adds        reversal.Totals // including the effect of repairs
	added       bool            // there was an unselected add
	unexplained bool            // some repair may have reverted the mistakes, or the adds
	doubtful    bool            // see ledger.doubtful
	expireMs    int64
}

// newMerger returns nil unless the live cells are a counter, or the newest change has deleted one.
func newMerger(live []*crdt.Cell, newest change, nowMs int64) *merger {
	if !slices.ContainsFunc(live, isCounter) && !slices.ContainsFunc(newest.removed, isCounter) {
		return nil
	}
	have := valueOf(live, nowMs, false)
	if have.Kind != crdt.KindCounter && have.Kind != 0 || have.overflows {
		return nil
	}
	return &merger{live: live, newest: slices.Concat(live, newest.removed), after: have, goal: reversal.Goal{Adds: have.counter.Adds()}}
}

// back takes the next older change. s must be the state after it.
func (m *merger) back(ch change, s *state) {
	if ch.choice == Late {
		return
	}
	before := state{heads: slices.Clone(s.heads), outlined: true}
	before.back(ch)
	if before.isCleanup(ch) {
		return
	}
	next := roleOf(ch, before.heads)
	// A span of several mistakes would hide an add that one has made, the next has removed, and a repair has restored.
	if (next != m.role || next == roleMistake && len(m.ledger.restored)+len(m.ledger.disputed) > 0) && !m.stopped {
		m.endSpan(s)
	}
	if ch.former && ch.choice == Neutral && !m.stopped && m.role == roleMistake { // the removal has taken the value before the mistakes
		m.result = nil
	}
	m.stopped = m.stopped || next == roleNone || ch.former
	if m.stopped {
		m.earlier = m.earlier || next == roleMistake
		m.crossesRemoval = m.crossesRemoval || next == roleMistake && ch.former
		return
	}
	m.selectsUndo = m.selectsUndo || next == roleMistake && ch.byUndo
	m.role, m.oldestMs = next, ch.atMs
	if next == roleMistake {
		m.noteDeleted(ch)
	} else if slices.ContainsFunc(ch.added, isExpiry) {
		m.expireMs = ch.atMs
	}
}

// roleOf returns roleNone for a change that supersedes the earlier ones.
func roleOf(ch change, before []*crdt.Cell) role {
	switch ch.choice {
	case Selected:
		return roleMistake
	case Neutral: // a restore has replaced the running totals
		return roleNone
	}
	res := crdt.ResolveCells(before)
	foreign := func(c *crdt.Cell) bool { return !isCounter(c) && !isExpiry(c) }
	lost := func(c *crdt.Cell) bool {
		replaced := slices.ContainsFunc(ch.added, hasPath(c.Path)) || isRepair(c) && slices.ContainsFunc(ch.added, isRepair)
		return !replaced && res.Visible(c, ch.atMs, crdt.OwnerAlive) == crdt.Shown
	}
	switch {
	case ch.choice == Unknown, slices.ContainsFunc(ch.added, foreign), slices.ContainsFunc(ch.removed, lost):
		return roleNone
	case ch.byUndo:
		return roleRepair
	}
	return roleAdd
}

// noteDeleted takes the totals that a mistake has deleted. If a writer that missed the delete has
// continued its total, only the excess over the deleted total is an add.
func (m *merger) noteDeleted(ch change) {
	m.goal.Removed = withRemoved(m.goal.Removed, ch)
	if l := &m.ledger; len(l.appeared) > 0 {
		returned := l.appeared.Intersect(withRemoved(reversal.Removed{}, ch).Deleted)
		sum := returned.Sum()
		l.adds, l.appeared = reversal.Totals{l.adds[0] - sum[0], l.adds[1] - sum[1]}, l.appeared.Without(returned)
		l.noteMistake(returned, nil)
		m.revertAdds(returned, nil)
	}
}

// revertAdds records that a mistake has brought the adds in gained into the value, and has removed those in lost.
func (m *merger) revertAdds(gained, lost reversal.Set) {
	m.goal.Adds = m.goal.Adds.Without(gained).Union(lost).Limited()
	m.goal.Unwanted = m.goal.Unwanted.Without(lost).Union(gained).Limited()
}

// endSpan adds the current span to the ledger. s must be the state before the span.
func (m *merger) endSpan(s *state) {
	if m.role == roleNone {
		return
	}
	before, ok := numberOf(s, m.oldestMs)
	l, change := &m.ledger, m.after.Number-before.Number
	was, is := before.counter.Adds(), m.after.counter.Adds()
	gained, lost := is.Without(was), was.Without(is)
	switch {
	case !ok && m.role == roleMistake:
		m.result = nil
	case !ok:
	case m.role == roleAdd:
		var added reversal.Set
		if added, ok = l.noteAdds(before.counter, m.after.counter); ok {
			// Any other change is a repair whose author anti-entropy has dropped, or a restore.
			l.noteRepair(gained.Without(added), lost, change-added.Sum().Net())
		}
	case m.role == roleRepair && len(m.after.counter.Totals.Without(before.counter.Totals)) > 0: // the undo has written a plain total, as version 0.5 does
		l.unexplained = true
	case m.role == roleRepair:
		l.noteRepair(gained, lost, change)
	default:
		l.noteMistake(gained, lost)
		m.revertAdds(gained, lost.Without(l.reverted))
	}
	m.after, m.stopped = before, !ok
	if ok && m.role == roleMistake {
		m.result = &mergeResult{before: before, goal: m.goal, adds: l.adds.Plus(reversal.TotalsOf(l.repaired)), added: l.added, unexplained: l.unexplained, doubtful: len(l.doubtful) > 0, expireMs: m.expireMs}
		m.result.goal.AsOf = cmp.Or(before.asOf, before.counter.AsOf(uint64(crdt.HLCAt(m.oldestMs))))
	}
}

// numberOf returns the value of s as a counter. It reports false unless s is empty, a counter, or a
// plain value that an increment could add to.
func numberOf(s *state, atMs int64) (v Value, ok bool) {
	if len(s.elements) > 0 {
		return v, false
	}
	v = valueOf(s.heads, atMs, false)
	if v.Kind != crdt.KindRegister {
		return v, v.Kind == 0 || v.Kind == crdt.KindCounter && !v.overflows
	}
	text := string(v.Parts[0].Value)
	n, err := strconv.ParseInt(text, 10, 64)
	v.Number, v.counter.Initial, v.asOf = n, n, v.counter.AsOf(newestWrite(v.Parts))
	return v, err == nil && strconv.FormatInt(n, 10) == text && !v.ephemeral
}

// offer returns p, the plan that keeps no later add, together with the merged plan if that differs. s
// must be the state before the oldest change.
func (m *merger) offer(p Plan, s *state, nowMs int64) Plan {
	if !m.stopped {
		m.endSpan(s)
	}
	if m.result == nil || m.result.before.Kind == 0 && !m.result.added || p.Skipped == "" && m.result.unexplained {
		return p
	}
	if m.selectsUndo && m.crossesRemoval {
		return p
	}
	merged := m.plan(p.Have, nowMs)
	number := p.Want.Number
	if p.Want.Kind != crdt.KindCounter {
		number = m.result.before.Number
	}
	agree := p.Skipped == "" && p.Action != "" && number == merged.Want.Number
	switch {
	case agree && !p.Want.equal(merged.Want): // p restores more than a number, such as the absence of the key
	case agree && merged.Action != "":
		return merged
	case merged.Action != "" && p.Skipped == "":
		return Plan{Have: p.Have, Want: p.Want, Exists: p.Exists, Skipped: undo.Added, Merged: &merged}
	case merged.Action != "":
		p.Skipped, p.Merged = undo.Added, &merged
	case merged.Skipped == "":
		return merged
	}
	return p
}

func (m *merger) plan(have Value, nowMs int64) Plan {
	r := m.result
	want := Value{Kind: crdt.KindCounter, Deadline: r.before.Deadline, merged: &r.goal}
	want.incremented = slices.ContainsFunc(m.newest, isIncrement)
	var fits bool
	want.Number, fits = netOf(r.adds.Plus(reversal.TotalsOf(r.before.Number)))
	if r.expireMs != 0 {
		want.Deadline = have.Deadline
	}
	p := Plan{Have: have, Want: want, Exists: have.Kind != 0}
	if m.earlier {
		p.Skipped = undo.Changed
	}
	switch {
	case !fits, r.doubtful, passed(r.before.Deadline, cmp.Or(r.expireMs, nowMs)):
		p.Skipped = undo.Changed
	case have.equal(want):
	case r.unexplained:
		p.Skipped = undo.Changed
	default:
		u := unit{live: m.live, target: m.newest, removedAdds: r.goal.Removed}
		edit, reason := u.edit(have, want, nowMs)
		if reason == "" {
			p.Action, p.Edit = undo.Put, edit
		}
		p.Skipped = cmp.Or(reason, p.Skipped)
	}
	return p
}
