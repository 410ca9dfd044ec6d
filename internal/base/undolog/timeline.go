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

	flags        uint64   // see record.flags
	recordWriter crdt.Inc // see record.writer
	recordDelay  int64    // see record.delay
	delay        int64    // of this step alone; set by date
}

// Reconciled reports whether s has come from anti-entropy, which omits the cells that were replaced meanwhile.
func (s *Step) Reconciled() bool { return s.Author.Node == "" && s.Revision == 0 && !s.Unrecorded }

// Timely reports whether s has the author and the time of one write. Any other step may hide writes that the log has missed.
func (s *Step) Timely() bool { return s.Author.Node != "" && s.recordDelay <= lateMs }

// Undated reports whether s is a delete that may have been made at any time from MadeMs to AtMs.
func (s *Step) Undated() bool {
	return len(s.Added) == 0 && s.Author.Node == "" && s.flags&flagUndated != 0
}

// date sets s.delay. written is 0, or the timestamp of a cell that s has added or removed; s was not made before that.
func (s *Step) date(written crdt.HLC) {
	s.delay = s.recordDelay
	if written != 0 {
		s.delay = min(s.delay, s.AtMs-written.WallMs())
	}
}

// MadeMs returns when s was made, by its writer's clock. Anti-entropy does not carry the time of a
// delete, so for such a step it is the earliest time that is likely; see Options.AbsentSince.
func (s *Step) MadeMs() int64 {
	if len(s.Added) == 0 && s.Author.Node == "" && s.flags&flagUndated == 0 {
		return s.AtMs
	}
	return s.AtMs - s.delay
}

// MadeBefore reports whether s has been under way for longer than usual, and was made before the given time.
func (s *Step) MadeBefore(atMs int64) bool { return s.MadeMs() < min(atMs, s.AtMs-lateMs) }

func stepOf(p Position, r *record) Step {
	s := Step{Position: p, AtMs: r.at, Author: r.author, Writer: r.writer, Revision: r.revision, Removed: r.removed, flags: r.flags, recordWriter: r.writer, recordDelay: r.delay}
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
	Key  string
	Live []*crdt.Cell // in no particular order; must not be modified
	// Keeps reports whether an undo leaves a step in effect. It matters only with Query.Lenders, and must be
	// set before the first step is read.
	Keeps func(*Step) bool

	scan    *scan
	allGaps []Gap // oldest first

	cells   cellSet      // nil until state is called
	gaps    []Gap        // those that have not been crossed
	merged  []Step       // the steps that precede those in the sorter; the next one is last
	ahead   []Step       // the steps that Peek has found; the next one is last
	held    int          // the size of the elements that the key has had so far
	split   bool         // cells omits the elements; see Split
	byDot   []*crdt.Cell // the live elements, if split
	omitted int          // how many cells thin has dropped
}

// maxHeldBytes is the size of a key's elements at which it counts as large.
const maxHeldBytes = 1 << 20

func (sc *scan) timeline(key string, live []*crdt.Cell, gaps []Gap) Timeline {
	return Timeline{Key: key, Live: live, scan: sc, allGaps: gaps, gaps: gaps, held: elementBytes(live)}
}

func isElement(c *crdt.Cell) bool { return c.Kind == crdt.KindSet || c.Kind == crdt.KindMap }

func elementBytes(cells []*crdt.Cell) (n int) {
	for _, c := range cells {
		if isElement(c) {
			n += sizeOf(c)
		}
	}
	return n
}

// Large reports whether the key has had too many elements so far to hold them in memory. The caller
// should then stop going back, and use [Timeline.Split].
func (t *Timeline) Large() bool { return t.held > maxHeldBytes }

func (t *Timeline) state() cellSet {
	if t.cells == nil {
		t.cells = setOf(t.Live)
	}
	return t.cells
}

// Cells returns the key's cells, sorted by path: at first the live ones, and after Back those
// before that step.
func (t *Timeline) Cells() []*crdt.Cell { return t.state().sorted() }

// Erased reports whether one of the cells has lost its value to an erasure.
func (t *Timeline) Erased() bool {
	for _, c := range t.state() {
		if Erased(c) {
			return true
		}
	}
	return false
}

// Peek returns the step that Back would undo.
func (t *Timeline) Peek() (Step, bool) {
	if len(t.ahead) == 0 {
		t.readAhead()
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

// readAhead appends the next recorded step to t.ahead, if there is one.
func (t *Timeline) readAhead() {
	c, ok := t.scan.sorter.peek()
	if ok && c.Block == borrowedBlock && c.Key == t.Key {
		t.mergeBorrowed()
		c, ok = t.scan.sorter.peek()
	}
	if n := len(t.merged); n > 0 {
		t.ahead, t.merged = append(t.ahead, t.merged[n-1]), t.merged[:n-1]
	} else if ok && c.Key == t.Key {
		t.ahead = append(t.ahead, t.pop(c))
	}
}

// pop returns the step at the sorter's next cursor, which may consist of several items.
func (t *Timeline) pop(at Cursor) Step {
	s := &t.scan.sorter
	var whole record
	for c, ok := at, true; ok && c == at; c, ok = s.peek() {
		d := s.pop()
		r := d.record()
		if d.Failed() {
			s.fail(errMalformed)
		}
		if !whole.empty() {
			r.removed, r.added = append(whole.removed, r.removed...), append(whole.added, r.added...)
		}
		whole = r
	}
	return stepOf(at.Position, &whole)
}

// within infers what has happened to the key in g, from its cells after g and its last step
// before g.
func (t *Timeline) within(g Gap) Step {
	var before Step
	if len(t.ahead) > 0 {
		before = t.ahead[0]
	}
	s := Step{AtMs: g.ToMs}
	for dot, c := range t.state() {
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
	t.ahead = t.ahead[:len(t.ahead)-1]
	t.held += elementBytes(s.Removed)
	cells := t.state()
	for _, c := range s.Removed {
		if !t.split || !isElement(c) {
			cells[c.Dot] = c
		}
	}
	var newest crdt.HLC
	for _, dot := range s.Added { // last, because the step may also have removed the cell
		if c := cmp.Or(cells[dot], t.liveElement(&s, dot)); c != nil {
			newest = max(newest, c.HLC)
		} else if t.omitted > 0 {
			t.omitted--
		}
		delete(cells, dot)
	}
	if len(s.Added) == 0 && s.Author.Node == "" { // a cell is deleted after it was written
		for _, c := range s.Removed {
			newest = max(newest, c.HLC)
		}
	}
	s.date(newest)
	return s, true
}

// Rewind undoes all remaining steps.
func (t *Timeline) Rewind() {
	for _, ok := t.Back(); ok; _, ok = t.Back() {
	}
}

// RewindUnlessLarge is like Rewind, but stops and reports false once the key is [Timeline.Large].
func (t *Timeline) RewindUnlessLarge() bool {
	for !t.Large() {
		if _, ok := t.Back(); !ok {
			return true
		}
	}
	return false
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
