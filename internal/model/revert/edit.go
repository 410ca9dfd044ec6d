package revert

import (
	"iter"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// An Edit is the write that reverts the changes of one key. It is valid only while [Edit.Holds].
type Edit struct {
	Key    string
	Remove []*crdt.Cell
	Add    []crdt.Cell // to be written with new dots

	expect []*crdt.Cell // the live cells on which the plan is based
	scope  *scope       // what expect covers; nil for the whole key

	attached []*crdt.Cell // the last cells of Remove, which belong to another key; see Attach

	counterEdit
	setExpiry bool
	deadline  int64
}

// edit returns the write that turns have into want, or the reason why there is none.
func (u *unit) edit(have, want Value, nowMs int64) (Edit, undo.Reason) {
	e := Edit{expect: u.live}
	if len(u.live) > 0 {
		e.Key = u.live[0].Key
	} else {
		e.Key = u.target[0].Key
	}
	kept := u.removeSelected(&e, have, want)
	if want.single {
		restored := copyOf(want.Parts[0])
		restored.Expires = want.Deadline
		e.Add = []crdt.Cell{restored}
		return e, ""
	}
	if left := valueOf(kept, nowMs, u.element); want.Kind == crdt.KindCounter && left.Kind != 0 && left.Kind != want.Kind {
		return Edit{}, undo.Conflict
	}
	stays := idsOf(kept)
	for _, c := range want.Parts {
		if !stays[idOf(c)] {
			e.Add = append(e.Add, copyOf(c))
		}
	}
	e.deadline = want.Deadline
	e.setExpiry = want.Kind != 0 && (want.Deadline != 0 || slices.ContainsFunc(kept, setsDeadline))
	if want.Kind == crdt.KindCounter && !e.repairCounter(kept, want, u.removedAdds, nowMs) {
		return Edit{}, undo.Overflow
	}
	if len(e.Remove)+len(e.Add) == 0 && e.OnlyRewrites() {
		return Edit{}, undo.Bound // only ephemeral elements differ
	}
	return e, ""
}

// Attach makes e also replace live, the cells of one element of another key, with new copies of want.
// The element then wins the same conflicts as e's value. Both are written in one op, unless the value
// fills that op. Attach may be called once.
func (e *Edit) Attach(live, want []*crdt.Cell) {
	e.Remove, e.attached = append(e.Remove, live...), live
	for _, c := range want {
		e.Add = append(e.Add, copyOf(c))
	}
}

// removeSelected sets e.Remove, and returns the live cells that stay. A cell that was there before
// the run stays, such as a concurrent value that the run has hidden but not replaced.
func (u *unit) removeSelected(e *Edit, have, want Value) (kept []*crdt.Cell) {
	before := idsOf(u.target)
	wanted := idsOf(want.Parts)
	for _, c := range u.live {
		var stays bool
		switch {
		case c.Ephemeral():
			stays = true
		case have.Kind == 0: // the cells have expired, and their writers may be removing them
		case want.single: // the value is written again, with its deadline
			stays = before[idOf(c)] && !wanted[idOf(c)] && !c.Annotation()
		case have.Kind == want.Kind && (want.Kind == crdt.KindCounter || c.Kind == crdt.KindExpiry):
			stays = true
		default:
			stays = before[idOf(c)] || wanted[idOf(c)]
		}
		if stays {
			kept = append(kept, c)
		} else {
			e.Remove = append(e.Remove, c)
		}
	}
	return kept
}

func setsDeadline(c *crdt.Cell) bool {
	return c.Kind == crdt.KindExpiry || c.Flags&crdt.FlagKeyTTL != 0
}

// A cellID identifies a cell. Its dot alone does not, because a removed keyspace has used the same dots.
type cellID struct {
	dot crdt.Dot
	hlc crdt.HLC
}

func idOf(c *crdt.Cell) cellID { return cellID{c.Dot, c.HLC} }

func isCell(c *crdt.Cell) func(*crdt.Cell) bool {
	return func(other *crdt.Cell) bool { return idOf(other) == idOf(c) }
}

func idsOf(cells []*crdt.Cell) map[cellID]bool {
	ids := make(map[cellID]bool, len(cells))
	for _, c := range cells {
		ids[idOf(c)] = true
	}
	return ids
}

// copyOf returns c without the deadline of its key.
func copyOf(c *crdt.Cell) crdt.Cell {
	restored := *c
	restored.Expires, restored.Flags = ownDeadline(c), c.Flags&^crdt.FlagKeyTTL
	return restored
}

// withoutKeyTTL returns cells, but copies of those that carry the deadline of their key.
func withoutKeyTTL(cells []*crdt.Cell) []*crdt.Cell {
	if !slices.ContainsFunc(cells, setsDeadline) {
		return cells
	}
	bare := slices.Clone(cells)
	for i, c := range bare {
		if c.Flags&crdt.FlagKeyTTL != 0 {
			bare[i] = new(copyOf(c))
		}
	}
	return bare
}

// Holds reports whether the key, or each element that e changes, still has the cells on which
// the plan was based.
func (e *Edit) Holds(cells crdt.Cells) bool {
	var live []*crdt.Cell
	switch {
	case e.scope == nil:
		live = cells.ByKey(e.Key)
	case e.replaced(cells):
		return false
	default:
		for _, path := range e.scope.paths {
			live = cells.ByPath(live, e.Key, path)
		}
		live = slices.DeleteFunc(live, func(c *crdt.Cell) bool { return !isElement(c) })
	}
	gone := func(c *crdt.Cell) bool { return cells.ByDot(c.Dot) == nil }
	return len(live) == len(e.expect) && !slices.ContainsFunc(e.expect, gone) && !slices.ContainsFunc(e.attached, gone)
}

// A scope limits an [Edit] to some elements of a set or map.
type scope struct {
	paths []string
	kinds kindSet      // of the elements that the plan has seen
	heads []*crdt.Cell // the key's other live cells
}

// replaced reports whether a write since the plan has changed the type of the key, or the deadline
// that e sets. e must have a scope.
func (e *Edit) replaced(cells crdt.Cells) (replaced bool) {
	cells.Descend(e.Key, func(c *crdt.Cell) bool { // annotations come first
		known := e.scope.kinds.has(c.Kind) || slices.ContainsFunc(e.scope.heads, hasDot(c.Dot))
		replaced = !known && (e.setExpiry || !isExpiry(c))
		return !replaced && c.Annotation()
	})
	return replaced
}

// Grows reports whether e may increase the size of the key.
func (e *Edit) Grows() bool { return e.growth() > 0 || e.repair != nil && len(e.expect) == 0 }

func (e *Edit) growth() (growth int) {
	for i := range e.Add {
		growth += size(&e.Add[i])
	}
	for _, c := range e.Remove {
		growth -= size(c)
	}
	return growth
}

// OnlyRewrites reports whether e.Remove and e.Add are all that e does.
func (e *Edit) OnlyRewrites() bool { return e.repair == nil && !e.setExpiry }

func size(c *crdt.Cell) int { return len(c.Key) + len(c.Path) + len(c.Value) }

// Drafts yields the parts of e that fit in one op each. They must be committed in order, without
// other changes in between.
func (e *Edit) Drafts() iter.Seq[func(*crdt.Draft) error] {
	return func(yield func(func(*crdt.Draft) error) bool) {
		remove, add := e.Remove, e.Add
		for last := false; !last; {
			removes, adds := min(len(remove), crdt.MaxRemoves), 0
			for bytes := 0; adds < min(len(add), crdt.MaxBatchCells); adds++ {
				if bytes += size(&add[adds]); bytes > crdt.MaxBatchBytes && adds > 0 {
					break
				}
			}
			if adds < len(add) { // an attached element stays until the op that adds its copy
				removes = min(removes, len(remove)-len(e.attached))
			}
			last = removes == len(remove) && adds == len(add)
			if !yield(func(d *crdt.Draft) error { return d.Rewrite(remove[:removes], add[:adds]) }) {
				return
			}
			remove, add = remove[removes:], add[adds:]
		}
		for _, r := range e.repairOps() {
			if !yield(func(d *crdt.Draft) error { return d.RepairCounter(e.Key, r, e.incremented) }) {
				return
			}
		}
		if e.setExpiry {
			yield(func(d *crdt.Draft) error { return d.Expire(e.Key, e.deadline) })
		}
	}
}
