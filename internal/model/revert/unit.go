package revert

import (
	"cmp"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/internal/reversal"
)

// A unit is a key or an element, whose changes are reverted together. It finds the run: the
// newest unbroken series of selected changes.
type unit struct {
	element bool
	live    []*crdt.Cell
	state   state // before the changes that back has seen

	found       bool             // the run has at least one change
	ended       bool             // an unselected change precedes the run
	target      []*crdt.Cell     // the state before the run; set when the run has ended
	thenMs      int64            // the time of the run's oldest change
	former      bool             // the run reaches into a removed keyspace, and so does target
	removedAdds reversal.Removed // the adds to a counter that the run has removed
	renewed     int64            // the last deadline of the value from before the run
	assumed     assumedRenewals  // the part of renewed and changed that an outline has yet to check
	changed     bool             // the run has changed more than deadlines
	blocked     bool             // an unselected change follows the run
	earlier     bool             // there are selected changes before the run
	tainted     bool             // one of them has written a value that is in target
	unknown     bool             // some change may or may not be selected
	late        undo.Reason      // not empty if some change is Late or Overdue
	paused      bool             // a Neutral change has written target, and the run may continue before it

	crossing *crossing // nil until the keyspace's removal or restore is found

	restored   *Value // the value that the newest change, an undo, has written; nil once that is found
	restoredMs int64  // the time of that undo
	rest       *unit  // takes the changes before those that the undo has reverted
}

// maxRestoredElements limits the size of a key whose states are compared with what an undo has restored.
const maxRestoredElements = 64

func newUnit(live []*crdt.Cell, element bool) unit {
	u := unit{element: element, live: live, state: state{single: element}}
	for _, c := range live {
		u.state.add(c)
	}
	return u
}

// back takes the next older change.
func (u *unit) back(ch change) {
	if ch.choice == Late {
		if !u.state.isCleanup(ch) && !ch.isEphemeral() {
			u.late = cmp.Or(u.late, undo.Late)
		}
		return
	}
	if ch.choice == Unselected && !ch.overdue && u.state.isOutranked(ch) { // the losing put stays in the state, as if it preceded the run
		return
	}
	if u.rest != nil {
		u.rest.back(ch)
	}
	if ch.choice == Neutral {
		u.backNeutral(ch)
		return
	}
	if newest := !u.found && !u.blocked; newest && ch.byUndo && ch.choice == Unselected {
		u.restored, u.restoredMs = new(valueOf(u.state.cells(), ch.atMs, u.element)), ch.atMs
	}
	u.state.back(ch)
	if u.restored != nil {
		u.seekRestored(ch)
	}
	if u.state.isCleanup(ch) {
		return
	}
	u.unknown = u.unknown || ch.choice == Unknown && !ch.isEphemeral()
	if ch.overdue && !ch.isEphemeral() {
		u.late = undo.Overdue
	}
	switch selected := ch.choice == Selected; {
	case u.ended:
		u.earlier = u.earlier || selected
		u.tainted = u.tainted || selected && u.wroteTarget(ch)
	case selected:
		u.extendRun(ch)
	case u.paused:
		u.ended = true
	case u.found:
		forward := change{added: ch.removed, removed: ch.added}
		u.state.back(forward)
		u.ended, u.target = true, u.state.cells()
		u.state.back(ch)
	default:
		u.blocked = true
	}
}

// seekRestored sets u.rest if the state before ch is the one that the undo has restored. It gives
// up at a change that the undo has left in effect, such as a concurrent put.
func (u *unit) seekRestored(ch change) {
	stays := func(c *crdt.Cell) bool {
		return c.Kind == crdt.KindRegister && slices.ContainsFunc(u.live, isCell(c))
	}
	switch {
	case ch.choice == Unknown, len(u.state.elements) > maxRestoredElements, !ch.byUndo && slices.ContainsFunc(ch.added, stays):
		u.restored = nil
	case valueOf(u.state.cells(), u.restoredMs, u.element).equal(*u.restored):
		rest := newUnit(u.state.cells(), u.element)
		rest.live, u.rest, u.restored = u.live, &rest, nil
	}
}

// wroteTarget reports whether ch has put a plain value that the key still had before the run, because
// the changes in between have only renewed it, or were concurrent with it.
func (u *unit) wroteTarget(ch change) bool {
	return slices.ContainsFunc(ch.added, func(c *crdt.Cell) bool {
		return c.Kind == crdt.KindRegister && slices.ContainsFunc(u.target, func(t *crdt.Cell) bool { return sameContent(c, t) })
	})
}

func (u *unit) extendRun(ch change) {
	u.found, u.paused, u.thenMs = true, false, ch.atMs
	if u.crossing != nil {
		u.crossing.crossed = true
	}
	if deadline, ok := ch.renewal(u.element); ok {
		u.renewed = max(u.renewed, deadline)
		u.assumed.note(ch, deadline)
	} else {
		u.renewed, u.changed, u.assumed = 0, true, assumedRenewals{}
	}
	u.removedAdds, u.former = withRemoved(u.removedAdds, ch), u.former || ch.former
}

func hasPath(path string) func(*crdt.Cell) bool {
	return func(c *crdt.Cell) bool { return c.Path == path }
}

// before returns the cells before the run. It must be called after the last call of back.
func (u *unit) before() []*crdt.Cell {
	if !u.ended && !u.paused {
		u.target = u.state.cells()
	}
	u.ended = true
	return u.target
}

// lastDeadline returns the deadline to restore, given the one before the run. A value whose owner
// kept renewing it gets its last deadline. If the run has only changed the deadline, that may be the
// mistake, so the earlier deadline applies unless it has passed.
func (u *unit) lastDeadline(earlier, nowMs int64) int64 {
	if earlier != 0 && (u.changed || passed(earlier, nowMs)) {
		return max(earlier, u.renewed)
	}
	return earlier
}

// compare returns a plan without an action. It reports false if there is no value to return to.
func (u *unit) compare(nowMs int64) (p Plan, ok bool) {
	p.Have = valueOf(u.live, nowMs, u.element)
	p.Exists = p.Have.Kind != 0
	if u.unknown {
		p.Skipped = undo.Unknown
	}
	p.Skipped = cmp.Or(p.Skipped, u.checkCrossing())
	if !u.found {
		return p, false
	}
	if slices.ContainsFunc(u.before(), func(c *crdt.Cell) bool { return c.Kind == 0 }) {
		p.Skipped = undo.Erased
		return p, false
	}
	p.Want = valueOf(u.target, u.thenMs, u.element)
	if u.former { // the new keyspace may use the same IDs for other adds
		p.Want.counter = reversal.Counter{}
	}
	p.Want.Deadline = u.lastDeadline(p.Want.Deadline, nowMs)
	if !p.Want.single {
		p.Want.Parts = withoutExpired(p.Want.Parts, p.Have.Parts, nowMs)
	}
	if accumulated := accumulates(p.Have) || accumulates(p.Want); u.tainted || u.earlier && accumulated {
		p.Skipped = cmp.Or(p.Skipped, undo.Changed)
	}
	return p, true
}

// plan must be called after the last call of back.
func (u *unit) plan(nowMs int64) Plan {
	p, ok := u.compare(nowMs)
	if !ok || p.Have.equal(p.Want) {
		return p
	}
	reason := u.obstacle(p.Have, p.Want, nowMs)
	if reason == undo.Changed && u.rest != nil {
		return u.rest.plan(nowMs)
	} else if reason == "" {
		p.Edit, reason = u.edit(p.Have, p.Want, nowMs)
	}
	switch {
	case reason != "":
		p.Skipped = cmp.Or(p.Skipped, reason)
	case p.Want.Kind == 0:
		p.Action = undo.Delete
	default:
		p.Action = undo.Put
	}
	return p
}

// accumulates reports whether a change of v stays in effect after later changes.
func accumulates(v Value) bool {
	return !v.single && slices.Contains([]crdt.Kind{crdt.KindCounter, crdt.KindSet, crdt.KindMap}, v.Kind)
}

// withoutExpired returns the wanted elements, but the current version of those that have expired
// by their own TTL. Their owner may have renewed them.
func withoutExpired(want, have []*crdt.Cell, nowMs int64) (parts []*crdt.Cell) {
	for _, c := range want {
		if !passed(ownDeadline(c), nowMs) {
			parts = append(parts, c)
		} else if i, ok := slices.BinarySearchFunc(have, c.Path, comparePath); ok && have[i].Kind == c.Kind {
			parts = append(parts, have[i])
		}
	}
	return parts
}

func comparePath(c *crdt.Cell, path string) int { return cmp.Compare(c.Path, path) }

// obstacle says why have must not be replaced with want. It returns "" if there is no reason.
func (u *unit) obstacle(have, want Value, nowMs int64) undo.Reason {
	either := func(kind crdt.Kind) bool { return have.Kind == kind || want.Kind == kind }
	bound := func(v Value) bool { return v.single && v.ephemeral }
	switch {
	case bound(have) || bound(want):
		return undo.Bound
	case u.blocked || u.overtaken():
		return undo.Changed
	case either(crdt.KindLog):
		return undo.Log
	case either(crdt.KindBounded):
		return undo.Bounded
	case have.overflows || want.overflows:
		return undo.Overflow
	case passed(want.Deadline, nowMs):
		return undo.Expired
	case have.ephemeral && want.Kind != 0 && want.Kind != have.Kind:
		return undo.Ephemeral
	}
	return ""
}

// overtaken reports whether an increment that precedes the run adds to a value that the run has
// written. It was made after the run, and has only arrived first.
func (u *unit) overtaken() bool {
	var last []*crdt.Cell // of the keyspace that has target, because dots are unique only within one
	if !u.former {
		last = u.live
	} else if u.crossing != nil {
		last = u.crossing.removed
	}
	for _, base := range crdt.ResolveCells(u.target).Orphans() {
		if slices.ContainsFunc(last, hasDot(base)) {
			return true
		}
	}
	return false
}
