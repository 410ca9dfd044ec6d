package revert

import (
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A crossing is what a unit has seen of the removal of its keyspace, and of the restore.
type crossing struct {
	restored, removed []*crdt.Cell // the state after the newest Neutral change, and before the oldest
	atMs              int64        // the time of the newest one
	matches           bool         // see Step.Matches
	crossed           bool         // the run includes a change before the restore
}

// backNeutral passes a Neutral change. Unless the run continues before the restore, its target is the
// restored value.
func (u *unit) backNeutral(ch change) {
	if omitted := !u.found; u.crossing == nil && (!ch.former || omitted) { // a restore omits a key that has a late delete
		u.crossing = &crossing{restored: u.state.cells(), atMs: ch.atMs}
	}
	switch {
	case !u.found, u.ended, u.paused:
	case !ch.former:
		u.paused, u.target = true, u.state.cells()
	default: // the run starts between the removal and the restore
		u.thenMs, u.former = ch.atMs, true
	}
	u.state.back(ch)
	if c := u.crossing; c != nil {
		c.removed, c.matches = u.state.cells(), c.matches || ch.matches && !ch.former
	}
}

// checkCrossing handles a restore that has written something other than the removed value, such as a write
// that only another replica had. That is a change like any other, so no run crosses it. The result is not empty
// if the user may have meant to revert it.
func (u *unit) checkCrossing() undo.Reason {
	c := u.crossing
	if c == nil {
		return ""
	}
	restored, removed := valueOf(c.restored, c.atMs, u.element), valueOf(c.removed, c.atMs, u.element)
	opaque := restored.Kind == crdt.KindLog || restored.Kind == crdt.KindBounded // their cells differ, and no undo writes them
	if restored.equal(removed) || opaque && restored.Kind == removed.Kind {
		return ""
	}
	u.blocked = u.blocked || c.crossed
	if c.matches {
		return undo.Restored
	}
	return ""
}
