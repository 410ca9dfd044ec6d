package revert

import (
	"slices"
	"strconv"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A deadlineWalk plans the deadline of a set or map like one more element.
type deadlineWalk struct {
	unit unit // sees each expiry cell as a register; see asRegisters

	// orphans are expiry cells that a cleanup has removed. Their removal belongs to the next older
	// change, which has removed the key's last element, unless the caller has omitted that change.
	orphans []*crdt.Cell
	newer   change // the last change that was not a cleanup

	renewedMs int64 // the time of the oldest change so far that has set a deadline
	ended     bool  // a change so far has ended the life of all elements, or their deadline has passed
	tangled   bool  // that was at or after a selected change

	hasCopy, hasExpiry bool // some cell has crdt.FlagKeyTTL, or is an expiry cell
}

func newDeadlineWalk(live []*crdt.Cell, res *crdt.Resolution, nowMs int64) deadlineWalk {
	w := deadlineWalk{unit: newUnit(asRegisters(live), false), renewedMs: nowMs}
	w.noteCells(live)
	w.ended = w.ended || slices.ContainsFunc(live, func(c *crdt.Cell) bool { return isElement(c) && passed(res.KeyDeadline(c), nowMs) })
	return w
}

// asRegisters returns the expiry cells among cells as registers that hold the deadline.
func asRegisters(cells []*crdt.Cell) (registers []*crdt.Cell) {
	for _, c := range cells {
		if isExpiry(c) {
			registers = append(registers, &crdt.Cell{Key: c.Key, Dot: c.Dot, HLC: c.HLC, Kind: crdt.KindRegister, Value: strconv.AppendInt(nil, c.Expires, 10)})
		}
	}
	return registers
}

// deadlineOf returns the latest deadline in a result of asRegisters, or 0 for never.
func deadlineOf(registers []*crdt.Cell) (latest int64) {
	for _, c := range registers {
		deadline, _ := strconv.ParseInt(string(c.Value), 10, 64) // asRegisters has formatted it
		if deadline == 0 {
			return 0
		}
		latest = max(latest, deadline)
	}
	return latest
}

func (w *deadlineWalk) noteCells(cells []*crdt.Cell) {
	for _, c := range cells {
		w.hasCopy = w.hasCopy || c.Flags&crdt.FlagKeyTTL != 0
		if isExpiry(c) {
			w.hasExpiry = true
			w.ended = w.ended || passed(c.Expires, w.renewedMs)
		}
	}
}

// back takes the next older change of the key.
func (w *deadlineWalk) back(ch change, cleanup bool) {
	ch.added = asRegisters(ch.added)
	if len(ch.added) > 0 {
		w.renewedMs = ch.atMs
	}
	w.noteCells(ch.removed)
	// A cell did not exist before the change that has added it.
	w.orphans = slices.DeleteFunc(w.orphans, func(c *crdt.Cell) bool { return slices.ContainsFunc(ch.added, isCell(c)) })
	ch.removed = append(asRegisters(ch.removed), w.orphans...)
	w.orphans = nil
	// The delete of a large key consists of several changes with the same time.
	partOfNewer := ch.choice == Selected && w.newer.choice == Selected && w.newer.atMs == ch.atMs
	if cleanup && !partOfNewer {
		w.orphans = ch.removed
		return
	}
	w.newer = ch
	deleted := len(ch.removed) > 0 && len(ch.added) == 0
	w.ended = w.ended || deleted && ch.choice != Selected && ch.choice != Neutral && !ch.byUndo
	w.tangled = w.tangled || w.ended && ch.choice == Selected
	if len(ch.added)+len(ch.removed) > 0 {
		w.unit.back(ch)
	}
}

// entangled reports whether the elements cannot be planned without the key's deadline.
func (w *deadlineWalk) entangled() bool { return w.tangled || w.hasCopy && !w.hasExpiry }

// plan returns the current and the wanted deadline. whole has the run of the whole key. A deadline
// that another writer has set since stays, and is reported only if nothing else was selected.
func (w *deadlineWalk) plan(whole *unit, nowMs int64) (have, want int64, skipped undo.Reason) {
	u := &w.unit
	have = deadlineOf(u.live)
	for ; u != nil && u.found; u = u.rest {
		u.checkCrossing()
		want = whole.lastDeadline(deadlineOf(u.before()), nowMs)
		if want == have || !u.blocked || len(u.live) == 0 {
			return have, want, ""
		}
		if !whole.changed {
			skipped = undo.Changed
		}
	}
	return have, have, skipped
}
