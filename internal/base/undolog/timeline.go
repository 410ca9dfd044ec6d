package undolog

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/author"
)

// A Step is the effect of one record on one key.
type Step struct {
	Position
	AtMs     int64
	Author   author.Author // has no Node if the author is unknown
	Writer   crdt.Inc      // 0 if unknown
	Revision uint64        // 0 in an eventual keyspace
	Removed  []*crdt.Cell
	Added    []crdt.Dot
	// Unrecorded means that the key has evidently changed within a gap, which ends at AtMs. Such a
	// step has only the added cells that are still known.
	Unrecorded bool
}

func stepOf(p Position, r *record) Step {
	s := Step{Position: p, AtMs: r.at, Author: r.author, Writer: r.writer, Revision: r.revision, Removed: r.removed}
	for _, id := range r.added {
		s.Added = append(s.Added, id.dot)
	}
	if s.Writer == 0 && s.Revision == 0 && len(s.Added) > 0 {
		s.Writer = s.Added[0].Inc
	}
	return s
}

// A Timeline takes one key from the present back to the time of a [Query]. It is valid during the
// call that receives it.
type Timeline struct {
	Key    string
	cells  cellSet
	sorter *sorter
	gaps   []Gap  // those that have not been crossed, oldest first
	ahead  []Step // the steps that Peek has found; the next one is last
}

// Cells returns the key's cells, sorted by path: at first the live ones, and after Back those
// before that step.
func (t *Timeline) Cells() []*crdt.Cell { return t.cells.sorted() }

// Erased reports whether one of the cells has lost its value to an erasure.
func (t *Timeline) Erased() bool {
	for _, c := range t.cells {
		if Erased(c) {
			return true
		}
	}
	return false
}

// Peek returns the step that Back would undo.
func (t *Timeline) Peek() (Step, bool) {
	if c, ok := t.sorter.peek(); len(t.ahead) == 0 && ok && c.Key == t.Key {
		d := t.sorter.pop()
		r := d.record()
		if d.Failed() {
			t.sorter.fail(errMalformed)
		}
		t.ahead = append(t.ahead, stepOf(c.Position, &r))
	}
	for len(t.gaps) > 0 && len(t.ahead) < 2 {
		g := t.gaps[len(t.gaps)-1]
		if len(t.ahead) > 0 && (t.ahead[0].AtMs > g.FromMs+1 || t.ahead[0].Unrecorded) {
			break
		}
		t.gaps = t.gaps[:len(t.gaps)-1]
		if s := t.within(g); s.Unrecorded {
			t.ahead = append(t.ahead, s)
		}
	}
	if len(t.ahead) == 0 {
		return Step{}, false
	}
	return t.ahead[len(t.ahead)-1], true
}

// within infers what has happened to the key in g, from its cells after g and its last step
// before g.
func (t *Timeline) within(g Gap) Step {
	var before Step
	if len(t.ahead) > 0 {
		before = t.ahead[0]
	}
	s := Step{AtMs: g.ToMs}
	for dot, c := range t.cells {
		if c.HLC.WallMs() > g.FromMs && !slices.Contains(before.Added, dot) {
			s.Added = append(s.Added, dot)
		}
	}
	slices.SortFunc(s.Added, crdt.Dot.Compare)
	transient := setOf(before.Removed)
	vanished := func(dot crdt.Dot) bool { return t.cells[dot] == nil && transient[dot] == nil }
	s.Unrecorded = len(s.Added) > 0 || slices.ContainsFunc(before.Added, vanished)
	return s
}

// Back undoes the newest remaining step, and returns it. It reports false if the timeline has
// reached the time of the query.
func (t *Timeline) Back() (Step, bool) {
	s, ok := t.Peek()
	if !ok {
		return s, false
	}
	if t.ahead = t.ahead[:len(t.ahead)-1]; t.cells == nil {
		t.cells = make(cellSet)
	}
	for _, c := range s.Removed {
		t.cells[c.Dot] = c
	}
	for _, dot := range s.Added { // last, because the step may also have removed the cell
		delete(t.cells, dot)
	}
	return s, true
}

// Rewind undoes all remaining steps.
func (t *Timeline) Rewind() {
	for _, ok := t.Back(); ok; _, ok = t.Back() {
	}
}

type cellSet map[crdt.Dot]*crdt.Cell

func setOf(cells []*crdt.Cell) cellSet {
	set := make(cellSet, len(cells))
	for _, c := range cells {
		set[c.Dot] = c
	}
	return set
}

// sorted returns the cells by key and path.
func (s cellSet) sorted() []*crdt.Cell {
	return slices.SortedFunc(maps.Values(s), func(a, b *crdt.Cell) int {
		return cmp.Or(strings.Compare(a.Key, b.Key), strings.Compare(a.Path, b.Path), a.Compare(b))
	})
}
