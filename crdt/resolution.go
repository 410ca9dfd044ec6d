package crdt

import (
	"cmp"
	"iter"
	"slices"
)

// A Resolution says what the annotations of one key mean for its other cells: when each
// cell expires, and which increments count. It depends only on the key's live cells, so
// replicas with equal cells agree. The rules are:
//
//   - An expiry cell sets the deadline of the cells that it covers (see [Draft.Expire]).
//     If several concurrent expiry cells cover a cell, the latest deadline wins,
//     unless the cell had expired before that deadline was set.
//   - A register with FlagHidesOlder takes all older cells of the key with it when it
//     expires.
//   - An increment counts while its base is live, unless a newer register has
//     overwritten that base. It expires with its base (see [Draft.Increment]).
//
// A Resolution is immutable and safe for concurrent use. A nil *Resolution is valid,
// and describes a key whose cells are independent of each other.
type Resolution struct {
	expiries   []expiry // in ascending order of since
	increments []*Cell
	registers  []*Cell // newest first
	zeros      []*Cell // the zero bases of a counter, newest first
	typed      bool    // the key has a cell that is neither a register nor an annotation
}

// Resolve returns the Resolution of key. Its cost does not depend on the number of
// elements in a set, map or log.
func Resolve(cells Cells, key string) *Resolution {
	r := new(Resolution)
	r.noteReplica(cells, key, func(*Cell) bool { return true })
	return r.finish()
}

// ResolveCells returns the Resolution of the key that consists of the given cells.
func ResolveCells(cells []*Cell) *Resolution {
	if len(cells) == 1 && !cells[0].Annotation() {
		return nil
	}
	r := new(Resolution)
	for _, c := range cells {
		r.note(c)
	}
	return r.finish()
}

// noteReplica calls note for the cells of key that matter and that satisfy keep.
func (r *Resolution) noteReplica(cells Cells, key string, keep func(*Cell) bool) {
	cells.Descend(key, func(c *Cell) bool { // annotations come first
		switch {
		case !keep(c):
		case c.Annotation():
			r.note(c)
		case c.Kind != KindRegister:
			r.typed = true
		}
		return !r.typed
	})
	for _, c := range cells.ByPath(cells.ByPath(nil, key, ""), key, zeroPath) {
		if keep(c) && !c.Annotation() {
			r.note(c)
		}
	}
}

func (r *Resolution) note(c *Cell) {
	switch {
	case c.Kind == KindExpiry:
		r.expiries = append(r.expiries, decodeExpiry(c))
	case c.Annotation():
		r.increments = append(r.increments, c)
	case c.Kind == KindRegister:
		r.registers = append(r.registers, c)
	case isZeroBase(c):
		r.zeros, r.typed = append(r.zeros, c), true
	default:
		r.typed = true
	}
}

// finish returns r, or nil if the key needs no Resolution.
func (r *Resolution) finish() *Resolution {
	hides := slices.ContainsFunc(r.registers, (*Cell).HidesOlder) && (r.typed || len(r.registers) > 1)
	if !hides && len(r.expiries)+len(r.increments) == 0 {
		return nil
	}
	slices.SortFunc(r.expiries, func(a, b expiry) int { return cmp.Or(cmp.Compare(a.since, b.since), a.cell.Compare(b.cell)) })
	newestFirst := func(a, b *Cell) int { return b.Compare(a) }
	slices.SortFunc(r.registers, newestFirst)
	slices.SortFunc(r.zeros, newestFirst)
	return r
}

// Visible is like the function [Visible], but uses c's [Resolution.Deadline]. Cells
// that are never visible, such as expiry cells, are reported as HiddenExpired.
func (r *Resolution) Visible(c *Cell, nowMs int64, owner OwnerState) Visibility {
	if !r.counts(c) {
		return HiddenExpired
	}
	return visibleUntil(c, r.Deadline(c), nowMs, owner)
}

// counts reports whether c contributes to the key's value until it expires.
func (r *Resolution) counts(c *Cell) bool {
	switch {
	case r == nil || c.Kind == KindExpiry:
		return !c.Annotation()
	case c.Annotation():
		base := r.baseOf(c)
		return base != nil && !r.overwritten(base)
	}
	return !isZeroBase(c) || !r.overwritten(c)
}

// overwritten reports whether the key has a register that is newer than c.
func (r *Resolution) overwritten(c *Cell) bool {
	return len(r.registers) > 0 && r.registers[0].Compare(c) > 0
}

// baseOf returns the live cell that an increment adds to, or nil.
func (r *Resolution) baseOf(increment *Cell) *Cell {
	dot, _, _ := parseIncrementPath(increment.Path)
	for _, bases := range [2][]*Cell{r.zeros, r.registers} {
		for _, c := range bases {
			if c.Dot == dot {
				return c
			}
		}
	}
	return nil
}

// Deadline returns when c expires, in Unix milliseconds, or 0 for never.
func (r *Resolution) Deadline(c *Cell) int64 {
	if r == nil || c.Kind == KindExpiry {
		return c.Expires
	}
	deadline := r.KeyDeadline(c)
	if c.hasOwnTTL() {
		deadline = earlierDeadline(deadline, c.Expires)
	}
	return deadline
}

// KeyDeadline returns when the key expires as a whole, given its newest visible cell c.
// Unlike Deadline, it ignores the TTL of an individual set element or map field.
func (r *Resolution) KeyDeadline(c *Cell) int64 {
	if r == nil {
		return c.keyTTL()
	}
	if c.Annotation() {
		if c = r.baseOf(c); c == nil {
			return 0
		}
	}
	deadline := c.keyTTL()
	if deadline == 0 && isZeroBase(c) && len(r.registers) > 0 {
		// The writer of c had not received the register yet. Its increments add to the
		// register's value, and so expire with it.
		if d := r.assigned(r.registers[0], r.registers[0].Expires); c.HLC.WallMs() < d {
			deadline = d
		}
	}
	deadline = r.assigned(c, deadline)
	for _, newer := range r.registers {
		if newer.HidesOlder() && newer.Compare(c) > 0 {
			deadline = earlierDeadline(deadline, r.assigned(newer, newer.Expires))
		}
	}
	return deadline
}

// assigned returns the latest deadline among the expiry cells that cover c. If none
// does, it returns the given deadline, which c had when it was written.
func (r *Resolution) assigned(c *Cell, deadline int64) int64 {
	covered := false
	for _, e := range r.expiries {
		switch {
		case passed(deadline, e.since): // e is for a later life of the key
		case !e.covers(c):
		case covered:
			deadline = laterDeadline(deadline, e.cell.Expires)
		default:
			deadline, covered = e.cell.Expires, true
		}
	}
	return deadline
}

// earlierDeadline and laterDeadline compare deadlines, among which 0 means never.
func earlierDeadline(a, b int64) int64 {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}

func laterDeadline(a, b int64) int64 {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

// passed reports whether a deadline has been reached.
func passed(deadline, nowMs int64) bool { return deadline != 0 && nowMs >= deadline }

// Registers returns the key's registers, newest first, if no cell of another type can
// be visible. Otherwise ok is false. The caller must not modify the slice.
func (r *Resolution) Registers() (registers []*Cell, ok bool) {
	if r == nil || r.typed || slices.ContainsFunc(r.increments, r.counts) {
		return nil, false
	}
	return r.registers, true
}

// SameVisibility reports whether r and old agree at nowMs on the visibility of every
// cell that both describe. It spares the caller a scan of a large set or map, and may
// return false although they agree.
func (r *Resolution) SameVisibility(old *Resolution, nowMs int64) bool {
	a, ok1 := r.runningSince(nowMs)
	b, ok2 := old.runningSince(nowMs)
	return ok1 && ok2 && a == b
}

// runningSince returns the start that all expiry cells share. ok is false if they
// differ or one has expired, or if the key has registers or increments.
func (r *Resolution) runningSince(nowMs int64) (since int64, ok bool) {
	if r == nil || len(r.registers)+len(r.increments) > 0 {
		return 0, false
	}
	since = r.expiries[0].since
	return since, !slices.ContainsFunc(r.expiries, func(e expiry) bool {
		return e.since != since || passed(e.cell.Expires, nowMs)
	})
}

// Orphans yields the annotations that apply to no live cell. Each comes with the dot of
// a cell that it was written for. If that dot is in the replica's clock, the cell has
// been removed and the annotation is garbage. Otherwise the cell has yet to arrive.
func (r *Resolution) Orphans() iter.Seq2[*Cell, Dot] {
	return func(yield func(*Cell, Dot) bool) {
		if r == nil {
			return
		}
		for _, e := range r.expiries {
			if !r.typed && !slices.ContainsFunc(r.registers, e.covers) && !yield(e.cell, e.newest) {
				return
			}
		}
		for _, c := range r.increments {
			if base, _, _ := parseIncrementPath(c.Path); r.baseOf(c) == nil && !yield(c, base) {
				return
			}
		}
	}
}
