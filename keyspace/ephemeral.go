package keyspace

import (
	"maps"
	"slices"

	"github.com/meshkv/meshkv/client"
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
	removed []removedCell                    // cells recently removed by other nodes, oldest first
	// restorable holds the cells of removed that this node has not overwritten or deleted
	// since, by parent and path. Each cell is listed under all of its parents, so that a
	// change to one field of a large map need not visit the other fields.
	restorable map[parent]map[string]*crdt.Cell
}

// A parent is a key, or a map field that has nested fields. path is empty for a key.
type parent struct{ key, path string }

// parentsOf returns the key of c, and the map fields in which c is nested.
func parentsOf(c *crdt.Cell) []parent {
	parents := []parent{{key: c.Key}}
	if c.Kind == crdt.KindMap {
		fields := crdt.FieldsOf(c.Path)
		for n := 1; n < len(fields); n++ {
			path, _ := crdt.FieldPath(fields[:n]...) // a prefix of a valid path is valid
			parents = append(parents, parent{c.Key, path})
		}
	}
	return parents
}

type removedCell struct {
	at   int64 // time of removal in Unix milliseconds
	cell *crdt.Cell
}

// add records that this process wrote c, and tracks c if it is ephemeral.
func (r *ownEphemerals) add(c *crdt.Cell) {
	r.forget(c.Key, c.Path)
	if c.Ephemeral() {
		r.cells.Set(c.Dot, c)
	}
}

// remove records that c is no longer live. A removal by a client is final. After any
// other removal, c is remembered, because a peer may have wrongly garbage-collected it.
func (r *ownEphemerals) remove(c *crdt.Cell, byClient bool, nowMs int64) {
	if !c.Ephemeral() || !r.cells.Has(c.Dot) {
		return
	}
	r.cells.Delete(c.Dot)
	if byClient || len(r.removed) >= maxKeptRemoved {
		return
	}
	if r.restorable == nil {
		r.restorable = make(map[parent]map[string]*crdt.Cell)
	}
	r.forget(c.Key, c.Path)
	r.removed = append(r.removed, removedCell{nowMs, c})
	for _, p := range parentsOf(c) {
		if r.restorable[p] == nil {
			r.restorable[p] = make(map[string]*crdt.Cell)
		}
		r.restorable[p][c.Path] = c
	}
}

// noteChange records a change that this node has made. A delete must be recorded although it
// finds nothing to remove, or Renew would restore the value.
func (r *ownEphemerals) noteChange(c *client.Change) {
	if r.restorable[parent{key: c.Key}] == nil {
		return
	}
	switch c.Verb {
	case client.VerbDelete:
		r.forgetUnder(parent{key: c.Key})
	case client.VerbSetRemove:
		r.forget(c.Key, c.Path[0])
	case client.VerbMapPut, client.VerbMapRemove: // both remove the nested fields
		field, _ := crdt.FieldPath(c.Path...) // the update has validated the path
		r.forget(c.Key, field)
		r.forgetUnder(parent{c.Key, field})
	}
}

// forget keeps the removed cell at key and path, if any, from being restored.
func (r *ownEphemerals) forget(key, path string) {
	c := r.restorable[parent{key: key}][path]
	if c == nil {
		return
	}
	for _, p := range parentsOf(c) {
		if delete(r.restorable[p], path); len(r.restorable[p]) == 0 {
			delete(r.restorable, p)
		}
	}
}

// forgetUnder keeps all removed cells under p from being restored.
func (r *ownEphemerals) forgetUnder(p parent) {
	for path := range r.restorable[p] {
		r.forget(p.key, path)
	}
}

// tick forgets the removals that are older than keepRemovedMs.
func (r *ownEphemerals) tick(nowMs int64) {
	n := 0
	for n < len(r.removed) && nowMs-r.removed[n].at >= keepRemovedMs {
		if c := r.removed[n].cell; r.restorable[parent{key: c.Key}][c.Path] == c {
			r.forget(c.Key, c.Path)
		}
		n++
	}
	if n == len(r.removed) {
		r.restorable = nil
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
	out := slices.Collect(shrink.Values(&r.cells))
	if includeRemoved {
		for p, cells := range r.restorable {
			if p.path == "" {
				out = slices.AppendSeq(out, maps.Values(cells))
			}
		}
	}
	*r = ownEphemerals{}
	slices.SortFunc(out, func(a, b *crdt.Cell) int { return a.Dot.Compare(b.Dot) })
	return out
}
