package keyspace

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/container/shrink"
)

const (
	// keepRemovedMs is how long this node remembers one of its ephemeral cells after
	// another node removed it, in case the cell has to be restored.
	//
	// The other node may have wrongly considered this process dead and
	// garbage-collected its cells. The removal arrives at once, but this node learns
	// that it was declared dead only from an anti-entropy round a few seconds later.
	keepRemovedMs = 60_000

	maxKeptRemoved = 1 << 16 // maximum number of removed cells to remember
)

// ownEphemerals tracks the ephemeral cells that this process has written and not
// deleted. An ephemeral cell is tied to its writer's ID (incarnation), so Renew has to
// write these cells again when the process switches to a new ID. ownEphemerals performs
// no I/O and is not safe for concurrent use.
type ownEphemerals struct {
	cells   shrink.Map[crdt.Dot, *crdt.Cell] // cells that are still live
	removed []*removedCell                   // cells recently removed by other nodes, oldest first
	byKey   map[string][]*removedCell        // the elements of removed, in the same order
}

type removedCell struct {
	at    int64 // time of removal in Unix milliseconds
	cell  *crdt.Cell
	final bool // this node has since deleted the value too
}

// add tracks c, which this process wrote, if it is ephemeral.
func (r *ownEphemerals) add(c *crdt.Cell) {
	if c.Ephemeral() {
		r.cells.Set(c.Dot, c)
	}
}

// remove records that c is no longer live. A removal by this node is final. After a
// removal by another node, c is remembered, because that node may have
// garbage-collected it by mistake.
func (r *ownEphemerals) remove(c *crdt.Cell, local bool, nowMs int64) {
	if !c.Ephemeral() || !r.cells.Has(c.Dot) {
		return
	}
	r.cells.Delete(c.Dot)
	switch {
	case local:
		for _, g := range r.byKey[c.Key] { // c may have replaced them
			g.final = g.final || g.cell.Path == c.Path
		}
	case len(r.removed) < maxKeptRemoved:
		if r.byKey == nil {
			r.byKey = make(map[string][]*removedCell)
		}
		g := &removedCell{at: nowMs, cell: c}
		r.removed, r.byKey[c.Key] = append(r.removed, g), append(r.byKey[c.Key], g)
	}
}

// deleteKey records that this node has deleted key, so that none of its cells is restored.
func (r *ownEphemerals) deleteKey(key string) {
	for _, g := range r.byKey[key] {
		g.final = true
	}
}

// tick forgets the removals that are older than keepRemovedMs.
func (r *ownEphemerals) tick(nowMs int64) {
	n := 0
	for n < len(r.removed) && nowMs-r.removed[n].at >= keepRemovedMs {
		key := r.removed[n].cell.Key
		if r.byKey[key] = r.byKey[key][1:]; len(r.byKey[key]) == 0 {
			delete(r.byKey, key)
		}
		n++
	}
	if n == len(r.removed) {
		r.byKey = nil
	}
	if n > 0 {
		r.removed = shrink.Slice(slices.Delete(r.removed, 0, n))
	}
}

// nextDue returns when tick next has work to do, in Unix milliseconds. ok is false if
// nothing is scheduled.
func (r *ownEphemerals) nextDue() (ms int64, ok bool) {
	if len(r.removed) == 0 {
		return 0, false
	}
	return r.removed[0].at + keepRemovedMs, true
}

// take empties r and returns the tracked ephemeral cells in dot order. If
// includeRemoved is set, it also returns the cells that other nodes removed recently.
// The caller sets it if other nodes wrongly declared this process dead and removed its
// cells.
func (r *ownEphemerals) take(includeRemoved bool) []*crdt.Cell {
	out := slices.Collect(r.cells.Values())
	if includeRemoved {
		for _, g := range r.removed {
			if !g.final {
				out = append(out, g.cell)
			}
		}
	}
	*r = ownEphemerals{}
	slices.SortFunc(out, func(a, b *crdt.Cell) int { return a.Dot.Compare(b.Dot) })
	return out
}
