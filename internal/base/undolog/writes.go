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
		for _, ok := r.back(); ok; _, ok = r.back() {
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
}

// back is like [Timeline.Back], but also sets r.writes.
func (r *writeReader) back() (Step, bool) {
	r.writes = r.one[:0]
	s, ok := r.timeline.Peek()
	if ok && s.Reconciled() {
		r.separate(s)
		return r.timeline.Back()
	}
	if s, ok = r.timeline.Back(); ok {
		r.add(s)
	}
	return s, ok
}

// separate adds the writes of the next step, which has come from anti-entropy.
func (r *writeReader) separate(s Step) {
	t := r.timeline
	if deleted := r.holdReplaced(&s); len(deleted) > 0 {
		w := s
		w.Writer, w.Removed, w.Added = s.recordWriter, deleted, nil
		w.date(slices.MaxFunc(deleted, (*crdt.Cell).Compare).HLC)
		r.add(w)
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

// holdReplaced moves the cells that s removes to r.replaced if they have a successor, and returns the others.
func (r *writeReader) holdReplaced(s *Step) (deleted []*crdt.Cell) {
	if len(s.Removed) == 0 {
		return nil
	}
	remaining := newSuccessors(r.timeline.state(), s.AtMs)
	for _, c := range s.Removed {
		successor := remaining.of(c)
		if successor == nil {
			deleted = append(deleted, c)
			continue
		}
		if r.replaced == nil {
			r.replaced, r.predecessors = make(map[crdt.Dot]*crdt.Cell), make(map[crdt.Dot][]crdt.Dot)
		}
		r.replaced[c.Dot] = c
		r.predecessors[successor.Dot] = append(r.predecessors[successor.Dot], c.Dot)
	}
	return deleted
}

// successors indexes the cells of a key, to find the one that has replaced an older cell.
type successors struct {
	byPath   map[string]*crdt.Cell // the newest of each
	newest   *crdt.Cell            // decides the key's type; not an annotation
	counters []*crdt.Cell
}

func newSuccessors(cells cellSet, atMs int64) successors {
	s := successors{byPath: make(map[string]*crdt.Cell, len(cells))}
	newer := func(c, than *crdt.Cell) bool { return than == nil || c.Compare(than) > 0 }
	for _, c := range cells.sorted() {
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
	follows := func(c *crdt.Cell) bool { return c != nil && c.Compare(old) > 0 }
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

// cancels reports whether c, like the baseline of a reset, takes a running total out of its counter.
func cancels(c, total *crdt.Cell) bool {
	alone, errAlone := crdt.CounterValue(slices.Values([]*crdt.Cell{c}))
	both, errBoth := crdt.CounterValue(slices.Values([]*crdt.Cell{c, total}))
	return errAlone == nil && errBoth == nil && alone == both
}
