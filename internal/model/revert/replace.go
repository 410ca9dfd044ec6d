package revert

import (
	"cmp"
	"iter"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A replacement returns an outlined key to its state before the run as a whole, one element at a
// time. It serves a key that has changed its type, or has expired.
type replacement struct {
	now, then sample
	head      Plan        // for everything but the elements
	obstacle  undo.Reason // applies if the states differ
}

// newReplacement returns nil and the final plan if there is no state to return to.
func (o *Outline) newReplacement(elements iter.Seq[Element]) (*replacement, Plan) {
	u := o.whole
	u.live = o.shown.with(o.heads)
	p, ok := u.compare(o.nowMs)
	if !ok {
		return nil, p
	}
	heads := unit{live: o.heads, target: u.target, removedAdds: u.removedAdds}
	r := &replacement{now: o.shown, then: newSample(u.target, u.thenMs)}
	for e := range elements {
		before, _ := r.rewind(e)
		r.then.note(before)
	}
	u.target = r.then.with(u.target)
	r.head, _ = u.compare(o.nowMs)
	r.obstacle = u.obstacle(r.head.Have, r.head.Want, o.nowMs)
	if holdsElements(r.head.Want) {
		r.clearHeads(&heads, o.nowMs)
	} else if have := valueOf(o.heads, o.nowMs, false); !have.equal(r.head.Want) {
		var reason undo.Reason
		r.head.Edit, reason = heads.edit(have, r.head.Want, o.nowMs)
		r.head.Action, r.obstacle = undo.Put, cmp.Or(r.obstacle, reason)
	}
	return r, Plan{}
}

// clearHeads plans the cells other than elements, if the key becomes a set or map.
func (r *replacement) clearHeads(heads *unit, nowMs int64) {
	p, before := &r.head, idsOf(heads.target)
	for _, c := range heads.live {
		if c.Ephemeral() || isExpiry(c) && !passed(c.Expires, nowMs) {
			p.Edit.setExpiry = p.Edit.setExpiry || isExpiry(c)
			continue
		}
		p.Edit.Remove = append(p.Edit.Remove, c)
		if !before[idOf(c)] && !isExpiry(c) {
			p.Action = undo.Put
		}
	}
	p.Edit.deadline = p.Want.Deadline
	p.Edit.setExpiry = p.Edit.setExpiry || p.Want.Deadline != 0 || p.Have.Deadline != 0
	if p.Have.Kind != p.Want.Kind || p.Have.Deadline != p.Want.Deadline {
		p.Action = undo.Put
	}
}

// rewind returns the cells of e before the run. overtaken is true if a client has written e since.
func (r *replacement) rewind(e Element) (before []*crdt.Cell, overtaken bool) {
	u := newUnit(e.Live, true)
	for step := range e.Steps {
		foreign := step.Choice != Selected && step.Choice != Neutral && !step.ByUndo
		if step.AtMs < r.then.atMs || step.AtMs == r.then.atMs && foreign {
			break
		}
		switch step.Choice {
		case Late:
		case Neutral:
			u.backNeutral(u.state.resolve(step))
		default:
			overtaken = overtaken || foreign && len(step.Added) > 0
			u.state.back(u.state.resolve(step))
		}
	}
	if u.crossing != nil {
		u.crossing.crossed = true
		u.checkCrossing()
	}
	return u.state.cells(), overtaken || u.blocked
}

// element returns the cell that reads return if the key has the given kind, or nil.
func (s *sample) element(cells []*crdt.Cell, kind crdt.Kind) (newest *crdt.Cell) {
	for _, c := range cells {
		if c.Kind == kind && s.shows(c) && (newest == nil || c.Compare(newest) > 0) {
			newest = c
		}
	}
	return newest
}

func (r *replacement) planElement(e Element) part {
	p := part{path: e.Path, live: e.Live}
	before, overtaken := r.rewind(e)
	have, want := r.now.element(e.Live, r.head.Want.Kind), r.then.element(before, r.head.Want.Kind)
	switch {
	case want == nil:
	case want.Ephemeral(), passed(ownDeadline(want), r.now.atMs): // its owner may have renewed it
		want = have
	case have != nil && sameElement(have, want):
		want = have
	}
	equal := want != nil && want == have
	for _, c := range e.Live {
		if c.Ephemeral() || equal && c.Kind == have.Kind && r.now.shows(c) {
			continue
		}
		p.Edit.Remove = append(p.Edit.Remove, c)
		if r.now.shows(c) {
			p.Action, p.Have.Parts = undo.Delete, []*crdt.Cell{c}
		}
	}
	if want != nil && !equal {
		p.Action, p.Want.Parts, p.Edit.Add = undo.Put, []*crdt.Cell{want}, []crdt.Cell{copyOf(want)}
	}
	if overtaken && r.obstacle == "" {
		p.Plan = Plan{Skipped: undo.Changed}
	}
	return p
}
