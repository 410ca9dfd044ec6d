package revert

import (
	"bytes"
	"maps"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// A state is a set of cells of one key. It separates the few cells that decide when the key
// expires from the elements, which may be many.
type state struct {
	heads    []*crdt.Cell
	elements map[crdt.Dot]*crdt.Cell // also log entries and erased cells
	single   bool                    // the state is that of one element, and so has only heads
	outlined bool                    // the state omits the elements of sets and maps
}

func (s *state) add(c *crdt.Cell) {
	switch {
	case s.outlined && isElement(c), s.find(c.Dot) != nil:
	case s.single, !isElement(c) && c.Kind != crdt.KindLog && c.Kind != 0:
		s.heads = append(s.heads, c)
	case s.elements == nil:
		s.elements = map[crdt.Dot]*crdt.Cell{c.Dot: c}
	default:
		s.elements[c.Dot] = c
	}
}

func (s *state) find(dot crdt.Dot) *crdt.Cell {
	if i := slices.IndexFunc(s.heads, hasDot(dot)); i >= 0 {
		return s.heads[i]
	}
	return s.elements[dot]
}

func hasDot(dot crdt.Dot) func(*crdt.Cell) bool {
	return func(c *crdt.Cell) bool { return c.Dot == dot }
}

func (s *state) cells() []*crdt.Cell {
	if len(s.elements) == 0 {
		return slices.Clone(s.heads)
	}
	return slices.AppendSeq(slices.Clone(s.heads), maps.Values(s.elements))
}

// A change is a step whose added cells are known.
type change struct {
	atMs           int64
	choice         Choice
	byUndo, former bool
	matches        bool
	overdue        bool // choice is then Unselected
	rewrites       bool // an outline assumes that it has added the elements that it has removed; see unit.checkRewrites
	added, removed []*crdt.Cell
}

// resolve looks up the cells that step has added. s must be the state after the step.
func (s *state) resolve(step Step) change {
	ch := change{atMs: step.AtMs, choice: step.Choice, byUndo: step.ByUndo, former: step.Former, matches: step.Matches, removed: step.Removed}
	if step.Choice == Overdue {
		ch.choice, ch.overdue = Unselected, true
	}
	for _, dot := range step.Added {
		if c := s.find(dot); c != nil {
			ch.added = append(ch.added, c)
		} else if slices.ContainsFunc(ch.removed, hasDot(dot)) { // the step has also removed the cell
			ch.removed = slices.DeleteFunc(slices.Clone(ch.removed), hasDot(dot))
		} else if ch.choice == Selected { // the step is newer than the live cells, or a gap follows it
			ch.choice = Unselected
		}
	}
	return ch
}

// back turns the state after ch into the state before it.
func (s *state) back(ch change) {
	for _, c := range ch.added {
		s.heads = slices.DeleteFunc(s.heads, hasDot(c.Dot))
		delete(s.elements, c.Dot)
	}
	for _, c := range ch.removed {
		s.add(c)
	}
}

// isCleanup reports whether ch has only removed cells that no read returned: expired cells, and
// values that had lost to a concurrent put. s must be the state before ch.
func (s *state) isCleanup(ch change) bool {
	if len(ch.added) > 0 || len(ch.removed) == 0 {
		return false
	}
	res := crdt.ResolveCells(s.heads)
	visible := func(c *crdt.Cell) bool { return res.Visible(c, ch.atMs, crdt.OwnerAlive) == crdt.Shown }
	lost := func(c *crdt.Cell) bool {
		return c.Kind == crdt.KindRegister && slices.ContainsFunc(s.heads, func(winner *crdt.Cell) bool {
			beats := winner.Kind == crdt.KindRegister && winner.Compare(c) > 0
			return beats && visible(winner) && !slices.Contains(ch.removed, winner)
		})
	}
	return !slices.ContainsFunc(ch.removed, func(c *crdt.Cell) bool { return visible(c) && !lost(c) })
}

// isOutranked reports whether ch has only added plain values or map fields that have lost to a newer,
// concurrent one on their arrival. s must be the state after ch.
func (s *state) isOutranked(ch change) bool {
	wins := func(c *crdt.Cell) bool {
		beats := func(other *crdt.Cell) bool {
			return other.Kind == c.Kind && other.Path == c.Path && other.Compare(c) > 0 && !passed(other.Expires, ch.atMs)
		}
		return c.Kind != crdt.KindRegister && c.Kind != crdt.KindMap || !slices.ContainsFunc(s.heads, beats)
	}
	return len(ch.removed) == 0 && len(ch.added) > 0 && !slices.ContainsFunc(ch.added, wins)
}

// isEphemeral reports whether ch has changed only ephemeral cells, which no undo touches.
func (ch change) isEphemeral() bool {
	cells := slices.Concat(ch.added, ch.removed)
	return len(cells) > 0 && !slices.ContainsFunc(cells, func(c *crdt.Cell) bool { return !c.Ephemeral() })
}

// renewal reports whether ch has changed no value, but at most a deadline, and returns the new
// deadline of the key, or of the element if ch has only one.
func (ch change) renewal(element bool) (deadline int64, ok bool) {
	omitted := func(c *crdt.Cell) bool { return isExpiry(c) || ch.rewrites && isElement(c) }
	values := func(cells []*crdt.Cell) []*crdt.Cell {
		if !slices.ContainsFunc(cells, omitted) {
			return cells
		}
		return slices.DeleteFunc(slices.Clone(cells), omitted)
	}
	for _, c := range ch.added {
		if element || !isElement(c) {
			deadline = max(deadline, c.Expires)
		}
	}
	return deadline, slices.EqualFunc(values(ch.added), values(ch.removed), sameContent)
}

func sameContent(a, b *crdt.Cell) bool {
	return a.Kind == b.Kind && a.Path == b.Path && bytes.Equal(a.Value, b.Value)
}
