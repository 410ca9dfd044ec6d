package undolog

import (
	"cmp"
	"context"
	"encoding/binary"
	"iter"
	"math/rand/v2"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// Elements holds the changes of a large set or map, sorted by element in a temporary file. In
// memory, it has only a pointer to each live element. Call Close or Suspend when done.
type Elements struct {
	// State is for the caller, who finds it again after [Log.Resume].
	State any

	scan *scan
	live []*crdt.Cell // by path; without those that Rest has yielded
	gaps []Gap
}

// Split starts again at the present, and calls see for each of [Timeline.Writes]. Afterward, t has
// the cells at the time of the query, except for the elements, which the result has.
func (t *Timeline) Split(ctx context.Context, see func(Step)) (*Elements, error) {
	t.scan.sorter.merge() // returns to the key's first item
	keeps := t.Keeps
	*t = t.scan.timeline(t.Key, t.Live, t.allGaps)
	t.Keeps = keeps
	t.split, t.cells, t.byDot = true, make(cellSet), make([]*crdt.Cell, 0, len(t.Live))
	for _, c := range t.Live {
		if isElement(c) {
			t.byDot = append(t.byDot, c)
		} else {
			t.cells[c.Dot] = c
		}
	}
	slices.SortFunc(t.byDot, func(a, b *crdt.Cell) int { return a.Dot.Compare(b.Dot) })

	e := &Elements{scan: newScan(scanID{log: t.scan.log, query: t.scan.query, kind: scanElements, next: Cursor{Key: t.Key}}), gaps: t.allGaps}
	e.scan.elements, e.scan.erasures = e, t.scan.erasures
	s := splitter{timeline: t, byPath: &e.scan.sorter, byDot: sorter{dir: e.scan.sorter.dir, order: byKey}}
	defer s.byDot.close()
	r := writeReader{timeline: t}
	for ctx.Err() == nil {
		step, ok := r.back()
		for _, w := range r.writes {
			see(w)
		}
		if !ok {
			break
		}
		s.add(step)
	}
	s.join()
	e.live, t.byDot = t.byDot, nil
	slices.SortFunc(e.live, crdt.ComparePaths)
	if err := cmp.Or(ctx.Err(), t.scan.sorter.err, s.byDot.err, e.Err()); err != nil {
		e.Close()
		return nil, err
	}
	return e, nil
}

// liveElement returns the live element that s has added with the given dot while t is being split, or nil.
func (t *Timeline) liveElement(s *Step, dot crdt.Dot) *crdt.Cell {
	i, ok := slices.BinarySearchFunc(t.byDot, dot, func(c *crdt.Cell, dot crdt.Dot) int { return c.Dot.Compare(dot) })
	if !ok || s.InPredecessor() {
		return nil
	}
	return t.byDot[i]
}

// A splitter sorts the steps of a key by path. A step has only the dots of the cells that it adds.
// Unless such a cell is live, its path is in the step that removes it, which a sort by dot finds.
type splitter struct {
	timeline *Timeline
	byPath   *sorter
	byDot    sorter
}

// The last byte of a key in splitter.byDot. The removal of a cell sorts before its addition.
const (
	suffixRemoved byte = iota
	suffixAdded
)

func dotKey(s *Step, dot crdt.Dot, suffix byte) string {
	var b [18]byte
	if s.InPredecessor() {
		b[0] = 1
	}
	binary.BigEndian.PutUint64(b[1:], uint64(dot.Inc))
	binary.BigEndian.PutUint64(b[9:], dot.Seq)
	b[17] = suffix
	return string(b[:])
}

func (s *splitter) add(step Step) {
	if step.Unrecorded { // the timeline of each element infers its own
		return
	}
	r := record{at: step.AtMs, flags: step.flags, delay: step.recordDelay, revision: step.Revision, writer: step.recordWriter, author: step.Author}
	encode := func(e *encoder) { e.record(&r) }
	for i, c := range step.Removed {
		if isElement(c) {
			r.removed = step.Removed[i : i+1]
			s.byPath.add(Cursor{step.Position, c.Path}, encode)
			s.byDot.add(Cursor{step.Position, dotKey(&step, c.Dot, suffixRemoved)}, func(e *encoder) { e.string(c.Path) })
		}
	}
	var added [1]cellID
	r.removed, r.added = nil, added[:]
	for _, dot := range step.Added {
		r.added[0].dot = dot
		if c := s.timeline.liveElement(&step, dot); c != nil {
			s.byPath.add(Cursor{step.Position, c.Path}, encode)
		} else {
			s.byDot.add(Cursor{step.Position, dotKey(&step, dot, suffixAdded)}, encode)
		}
	}
}

// join moves the additions from byDot to byPath. It drops those of cells that are not elements.
func (s *splitter) join() {
	var removedDot, path string
	s.byDot.merge()
	for c, ok := s.byDot.peek(); ok; c, ok = s.byDot.peek() {
		d := s.byDot.pop()
		switch dot, suffix := c.Key[:len(c.Key)-1], c.Key[len(c.Key)-1]; {
		case suffix == suffixRemoved:
			removedDot, path = dot, string(d.bytes())
		case dot == removedDot:
			r := d.record()
			s.byPath.add(Cursor{c.Position, path}, func(e *encoder) { e.record(&r) })
		}
	}
}

// All yields a timeline for each element that is live or has changed, in order. Its Key is the
// element's path. All omits the elements that Rest has yielded.
func (e *Elements) All() iter.Seq[*Timeline] { return e.each(false) }

// Rest is like All, but yields each element only once.
func (e *Elements) Rest() iter.Seq[*Timeline] { return e.each(true) }

func (e *Elements) each(consume bool) iter.Seq[*Timeline] {
	return func(yield func(*Timeline) bool) {
		s, live := &e.scan.sorter, e.live
		s.merge()
		t := e.scan.timeline("", nil, e.gaps)
		for more := true; more && s.err == nil; {
			c, changed := s.peek()
			switch {
			case len(live) > 0 && (!changed || live[0].Path < c.Key):
				c.Key = live[0].Path
			case !changed:
				return
			}
			n := 0
			for n < len(live) && live[n].Path == c.Key {
				n++
			}
			t.reuse(c.Key, live[:n:n])
			more, live = yield(&t), live[n:]
			s.skipKey(c.Key)
			if consume {
				s.commit()
				e.live = live
			}
		}
	}
}

// reuse makes t the timeline of another element, and keeps its memory.
func (t *Timeline) reuse(path string, live []*crdt.Cell) {
	cells, ahead := t.state(), t.ahead[:0]
	*t = t.scan.timeline(path, live, t.allGaps)
	t.cells, t.ahead = cells, ahead
	clear(cells)
	for _, c := range live {
		cells[c.Dot] = c
	}
}

// Err returns an error if All or Rest may have ended early, or has yielded an erased value.
func (e *Elements) Err() error {
	if e.scan.outdated() {
		return ErrErased
	}
	return e.scan.sorter.err
}

// Close deletes the temporary file.
func (e *Elements) Close() { e.scan.sorter.close() }

// Suspend keeps e for the next page, for as long as an idle scan. The result is not zero, and is
// valid for one call of [Log.Resume]. A repeated request thus never misses the elements of a page
// that has failed.
func (e *Elements) Suspend() Position {
	ticket := Position{Block: rand.Uint64() | 1}
	e.scan.next.Position = ticket
	e.scan.log.store.scans.park(e.scan)
	return ticket
}

// Resume returns the suspended elements of a key, or nil if they are gone.
func (l *Log) Resume(q Query, key string, ticket Position) *Elements {
	q.CatchingUp = false
	sc := l.store.scans.take(scanID{log: l, query: q, kind: scanElements, next: Cursor{ticket, key}})
	if sc == nil {
		return nil
	}
	return sc.elements
}
