package undolog

import (
	"cmp"
	"iter"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// Writes undoes the remaining steps, and yields the writes that they stand for, newest first.
//
// A step and a write differ only after anti-entropy. A round delivers the cells of many writers
// together, and removes the cells that they have replaced only when it ends. Writes yields each
// delivered cell as a write of its own, which also removes the cells that it has replaced. The other
// removals of the round are a delete.
func (t *Timeline) Writes() iter.Seq[Step] {
	return func(yield func(Step) bool) {
		r := writeReader{timeline: t}
		for more := true; more; {
			_, more = r.back()
			for _, w := range r.writes {
				if !yield(w) {
					return
				}
			}
		}
	}
}

// A writeReader turns the steps of a timeline into writes.
type writeReader struct {
	timeline *Timeline
	writes   []Step // of the last step; usually backed by one
	one      [1]Step

	// replaced has the removed cells that wait for the write of their successor.
	replaced     map[crdt.Dot]*crdt.Cell
	predecessors map[crdt.Dot][]crdt.Dot // by successor
	removals     []Step                  // the deletes that have those cells
}

// back is like [Timeline.Back], but also sets r.writes, even when it reports false.
func (r *writeReader) back() (Step, bool) {
	r.writes = r.one[:0]
	s, ok := r.timeline.Peek()
	if ok && s.Reconciled() {
		r.separate(s)
		return r.timeline.Back()
	}
	if s, ok = r.timeline.Back(); ok {
		r.add(s)
	} else {
		r.releaseReplaced()
	}
	return s, ok
}

// releaseReplaced adds deletes for the cells whose successors are older than the timeline.
func (r *writeReader) releaseReplaced() {
	for _, w := range r.removals {
		w.Removed = slices.DeleteFunc(w.Removed, func(c *crdt.Cell) bool { return r.replaced[c.Dot] != c })
		if len(w.Removed) > 0 {
			r.writes = append(r.writes, w)
		}
	}
	r.removals = nil
}

// separate adds the writes of the next step, which has come from anti-entropy.
func (r *writeReader) separate(s Step) {
	t := r.timeline
	deleteOf := func(cells []*crdt.Cell) Step {
		w := s
		w.Writer, w.Removed, w.Added = s.recordWriter, cells, nil
		w.date(slices.MaxFunc(cells, compareAge).HLC)
		return w
	}
	replaced, deleted := r.holdReplaced(&s)
	if len(replaced) > 0 {
		r.removals = append(r.removals, deleteOf(replaced))
	}
	if len(deleted) > 0 {
		r.add(deleteOf(deleted))
	}
	for i, dot := range s.Added {
		w := s
		w.Writer, w.Removed, w.Added = dot.Inc, nil, s.Added[i:i+1]
		var written crdt.HLC
		if c := cmp.Or(t.state()[dot], t.liveElement(&s, dot)); c != nil {
			written = c.HLC
		}
		w.date(written)
		r.add(w)
	}
}

// add appends w to r.writes, with the cells that it has replaced. A cell that has arrived after its
// successor was never visible, so the write that adds it also removes it.
func (r *writeReader) add(w Step) {
	w.Removed = slices.Clip(w.Removed)
	take := func(dot crdt.Dot) {
		if c := r.replaced[dot]; c != nil {
			w.Removed = append(w.Removed, c)
			delete(r.replaced, dot)
		}
	}
	for _, dot := range w.Added {
		take(dot)
		for _, predecessor := range r.predecessors[dot] {
			take(predecessor)
		}
		delete(r.predecessors, dot)
	}
	r.writes = append(r.writes, w)
}

// holdReplaced divides the cells that s removes, and stores those that have a successor in r.replaced.
func (r *writeReader) holdReplaced(s *Step) (replaced, deleted []*crdt.Cell) {
	if len(s.Removed) == 0 {
		return nil, nil
	}
	remaining := newSuccessors(r.cellsAfter(s), s.AtMs)
	for _, c := range s.Removed {
		successor := remaining.of(c)
		if successor == nil {
			deleted = append(deleted, c)
			continue
		}
		if r.replaced == nil {
			r.replaced, r.predecessors = make(map[crdt.Dot]*crdt.Cell), make(map[crdt.Dot][]crdt.Dot)
		}
		r.replaced[c.Dot], replaced = c, append(replaced, c)
		r.predecessors[successor.Dot] = append(r.predecessors[successor.Dot], c.Dot)
	}
	return replaced, deleted
}

// cellsAfter returns the cells that remain after s, the next step. While the timeline is being split, it does not
// have the elements, so the live ones with the paths that s removes stand in for them.
func (r *writeReader) cellsAfter(s *Step) []*crdt.Cell {
	t := r.timeline
	cells := t.Cells()
	if !t.split {
		return cells
	}
	paths := make(map[string]bool, len(s.Removed))
	for _, c := range s.Removed {
		paths[c.Path] = true
	}
	for _, c := range t.byDot {
		if paths[c.Path] && c.HLC.WallMs() <= s.AtMs {
			cells = append(cells, c)
		}
	}
	return cells
}

// compareAge orders cells by when they were written. [crdt.Cell.Compare] sorts annotations last instead.
func compareAge(a, b *crdt.Cell) int { return cmp.Or(cmp.Compare(a.HLC, b.HLC), a.Dot.Compare(b.Dot)) }

// successors indexes the cells of a key, to find the one that has replaced an older cell.
type successors struct {
	byPath   map[string]*crdt.Cell // the newest of each
	newest   *crdt.Cell            // decides the key's type; not an annotation
	counters []*crdt.Cell
}

func newSuccessors(cells []*crdt.Cell, atMs int64) successors {
	s := successors{byPath: make(map[string]*crdt.Cell, len(cells))}
	newer := func(c, than *crdt.Cell) bool { return than == nil || compareAge(c, than) > 0 }
	for _, c := range cells {
		if Erased(c) || c.Expires != 0 && c.Expires <= atMs && c.Kind != crdt.KindExpiry {
			continue
		}
		if newer(c, s.byPath[c.Path]) {
			s.byPath[c.Path] = c
		}
		if !c.Annotation() && newer(c, s.newest) {
			s.newest = c
		}
		if c.Kind == crdt.KindCounter && !c.Annotation() {
			s.counters = append(s.counters, c)
		}
	}
	return s
}

// of returns a newer cell whose write would have removed old, or nil.
func (s successors) of(old *crdt.Cell) *crdt.Cell {
	follows := func(c *crdt.Cell) bool { return c != nil && compareAge(c, old) > 0 }
	if c := s.byPath[old.Path]; follows(c) && c.Kind == old.Kind {
		return c
	}
	if !follows(s.newest) {
		return nil
	}
	switch {
	case s.newest.Kind == crdt.KindRegister:
		return s.newest
	case Erased(old), old.Kind == crdt.KindExpiry: // it may belong to the newer value too
		return nil
	case s.newest.Kind != old.Kind, old.Annotation(), old.Kind == crdt.KindFlag, old.Kind == crdt.KindInverseFlag:
		return s.newest
	case old.Kind != crdt.KindCounter:
		return nil
	}
	for _, c := range s.counters {
		if follows(c) && cancels(c, old) {
			return c
		}
	}
	return nil
}

// cancels reports whether c, like the baseline of a reset, takes the amount in total out of its counter.
func cancels(c, total *crdt.Cell) bool {
	value := func(cells ...*crdt.Cell) int64 {
		n, _ := crdt.CounterValue(slices.Values(cells)) // an overflow cancels nothing
		return n
	}
	return value(total) != 0 && value(c) == 0 && value(c, total) == 0
}
