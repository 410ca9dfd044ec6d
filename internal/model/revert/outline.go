package revert

import (
	"cmp"
	"iter"
	"math/bits"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// An Outline plans a set or map without holding its elements in memory. It first takes the changes
// of the whole key, to learn about its type and deadline. It then takes the elements one by one:
// once for the plan, and once more for the edits, if they are too large for the plan.
type Outline struct {
	key   string
	nowMs int64
	heads []*crdt.Cell // the live cells that are not elements
	shown sample       // of the live elements

	whole    unit // finds the run of the whole key
	deadline deadlineWalk
	kinds    kindSet // of the elements
	mixed    bool    // the key has had a value that is not a set or map

	replacement *replacement // set by Plan, unless the elements are independent
	element     unit         // used by planElement, which would otherwise allocate one for each element
	writer      *combiner    // has the state of NextEdit
}

// An Element is one path of a set or map.
type Element struct {
	Path  string
	Live  []*crdt.Cell
	Steps iter.Seq[Step] // newest first; they have only the cells with this path
}

// A kindSet is a set of the values of crdt.Kind.
type kindSet uint16

func (s kindSet) has(k crdt.Kind) bool { return s&(1<<k) != 0 }

// NewOutline starts the plan of a key that has the given live cells.
func NewOutline(live []*crdt.Cell, nowMs int64) *Outline {
	o := &Outline{nowMs: nowMs}
	o.whole.state.outlined = true
	for _, c := range live {
		o.whole.state.add(c)
	}
	o.heads = o.whole.state.cells()
	o.noteKinds(live)
	o.shown = newSample(o.heads, nowMs)
	o.shown.note(live)
	o.deadline = newDeadlineWalk(live, o.shown.res, nowMs)
	return o
}

func (o *Outline) noteKinds(cells []*crdt.Cell) {
	for _, c := range cells {
		o.key = c.Key
		if isElement(c) {
			o.kinds |= 1 << c.Kind
		} else if !isExpiry(c) {
			o.mixed = true
		}
	}
}

// someElement stands for an element that an outline has not kept.
var someElement = &crdt.Cell{Kind: crdt.KindSet}

// Back takes the next older change of the key.
func (o *Outline) Back(step Step) {
	all := step.Added
	step.Added = slices.DeleteFunc(slices.Clone(all), func(dot crdt.Dot) bool { return o.whole.state.find(dot) == nil })
	ch := o.whole.state.resolve(step)
	if len(step.Added) < len(all) {
		ch.added = append(ch.added, someElement)
	}
	// A step may add a cell and remove it again, and then the state before it lacks that cell.
	ch.removed = slices.DeleteFunc(slices.Clone(ch.removed), func(c *crdt.Cell) bool { return !isElement(c) && slices.Contains(all, c.Dot) })
	ch.rewrites = len(all) > len(step.Added) && len(all)-len(step.Added) == countElements(ch.removed)
	o.back(ch)
}

func (o *Outline) back(ch change) {
	o.noteKinds(ch.removed)
	ch.byUndo = ch.byUndo && ch.choice == Unselected
	if ch.byUndo && !o.whole.found { // perhaps this very undo, which was interrupted
		o.whole.state.back(ch)
	} else {
		plain := ch
		plain.byUndo = false // without the elements, nothing shows which changes an undo has reverted
		o.whole.back(plain)
	}
	if ch.choice != Late {
		o.deadline.back(ch, o.whole.state.isCleanup(ch))
	}
}

// byElement reports whether the elements are independent of each other. They are not if the key has
// changed its type, or has expired.
func (o *Outline) byElement() bool {
	return !o.mixed && bits.OnesCount16(uint16(o.kinds)) == 1 && !o.deadline.entangled()
}

// A Summary is the plan of an [Outline].
type Summary struct {
	Plan
	// Partial is true if the plan has only a sample of the elements, and no Edit. The edits then
	// come from [Outline.NextEdit].
	Partial bool
	Grows   bool // see [Edit.Grows]
}

// Plan must be called after the last call of Back. elements must yield the live and the changed
// elements in path order, and start again each time. maxBytes limits the memory of an edit.
func (o *Outline) Plan(elements iter.Seq[Element], maxBytes int) Summary {
	o.whole.checkRewrites(elements)
	if !o.byElement() {
		var p Plan
		o.replacement, p = o.newReplacement(elements)
		if o.replacement == nil {
			p.Skipped = cmp.Or(p.Skipped, o.whole.late)
			return Summary{Plan: p}
		}
	}
	c := o.newCombiner(maxBytes)
	for e := range elements {
		c.add(o.planElement(e))
		if c.full() {
			c.dropEdit()
		}
	}
	s := Summary{Plan: c.finish(), Partial: c.edits > 0}
	s.Grows = c.growth > 0 || s.Edit.Grows() && !s.Partial
	if s.Partial {
		s.Edit, o.writer = Edit{}, o.newCombiner(maxBytes)
	}
	return s
}

// NextEdit returns the next edit of a partial plan that has an action, and reports whether it is the
// last. elements must continue after the last element that the previous call has received.
func (o *Outline) NextEdit(elements iter.Seq[Element]) (e Edit, last bool) {
	for element := range elements {
		o.writer.add(o.planElement(element))
		if o.writer.full() {
			return o.writer.takeEdit(), false
		}
	}
	return o.writer.finish().Edit, true
}

func (o *Outline) planElement(e Element) part {
	if o.replacement != nil {
		return o.replacement.planElement(e)
	}
	p := part{path: e.Path, live: withoutKeyTTL(e.Live)}
	u := &o.element
	*u = newUnit(p.live, true)
	for step := range e.Steps {
		step.Removed = withoutKeyTTL(step.Removed)
		u.back(u.state.resolve(step))
	}
	if u.found || u.unknown || u.crossing != nil {
		p.Plan = u.plan(o.nowMs)
	}
	p.Skipped = cmp.Or(p.Skipped, u.late)
	return p
}

// planHead returns the plan for everything but the elements. empty is true if none of them stays.
func (o *Outline) planHead(empty bool) (p Plan) {
	if o.replacement != nil {
		return o.replacement.head
	}
	kind := crdt.Kind(bits.TrailingZeros16(uint16(o.kinds)))
	p = Plan{Exists: o.shown.newest != nil, Want: Value{Kind: kind}}
	if p.Exists {
		p.Have.Kind = kind
	}
	p.Have.Deadline, p.Want.Deadline, p.Skipped = o.deadline.plan(&o.whole, o.nowMs)
	if o.whole.unknown {
		p.Skipped = undo.Unknown
	}
	switch {
	case empty:
		p.Edit.Remove = o.heads
	case p.Have.Deadline != p.Want.Deadline:
		p.Action, p.Edit.setExpiry, p.Edit.deadline = undo.Put, true, p.Want.Deadline
	}
	return p
}

// A sample holds those elements of one state that decide the key's type and deadline.
type sample struct {
	res               *crdt.Resolution
	atMs              int64
	newest, ephemeral *crdt.Cell // visible ones, or nil
}

func newSample(heads []*crdt.Cell, atMs int64) sample {
	return sample{res: crdt.ResolveCells(append(slices.Clip(heads), someElement)), atMs: atMs}
}

func (s *sample) shows(c *crdt.Cell) bool {
	return s.res.Visible(c, s.atMs, crdt.OwnerAlive) == crdt.Shown
}

func (s *sample) note(cells []*crdt.Cell) {
	for _, c := range cells {
		if !isElement(c) || !s.shows(c) {
			continue
		}
		if s.newest == nil || c.Compare(s.newest) > 0 {
			s.newest = c
		}
		if c.Ephemeral() {
			s.ephemeral = c
		}
	}
}

// with returns heads and the sample.
func (s *sample) with(heads []*crdt.Cell) []*crdt.Cell {
	return slices.DeleteFunc(append(slices.Clone(heads), s.newest, s.ephemeral), func(c *crdt.Cell) bool { return c == nil })
}
