package revert

import (
	"cmp"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

const (
	// cellBytes estimates the memory that a cell takes in an edit, apart from its contents.
	cellBytes = 128
	// sampleParts is how many elements a partial plan shows.
	sampleParts = 16
)

// A part is the plan for one element. It may have an edit without an action, which removes hidden cells.
type part struct {
	Plan
	path string
	live []*crdt.Cell
}

// A combiner joins the plans of a key's elements, which it takes in path order.
type combiner struct {
	outline  *Outline
	maxBytes int

	plan    Plan
	paths   []string // those that plan.Edit covers
	bytes   int      // of plan.Edit
	edits   int      // how many edits takeEdit has returned
	growth  int      // of all edits
	others  int      // the elements that stay as they are
	written bool     // some element is put

	// A field of a map cannot be both a value and a map, so a put must not be nested with a field
	// that stays. Both lists hold prefixes of the current path.
	parents []string // the fields that stay
	waiting []part   // the puts that a later field may yet prevent
}

func (o *Outline) newCombiner(maxBytes int) *combiner {
	return &combiner{outline: o, maxBytes: maxBytes}
}

func (c *combiner) add(p part) {
	if c.outline.replacement != nil || !c.outline.kinds.has(crdt.KindMap) {
		c.accept(p)
		return
	}
	c.release(p.path)
	c.parents = slices.DeleteFunc(c.parents, func(parent string) bool { return !strings.HasPrefix(p.path, parent) })
	if p.Action == undo.Put && len(c.parents) > 0 {
		p.Plan = Plan{Skipped: undo.Changed}
	}
	if len(p.live) > 0 && p.Action != undo.Delete {
		for i := range c.waiting {
			c.waiting[i].Plan = Plan{Skipped: undo.Changed}
		}
		c.parents = append(c.parents, p.path)
	}
	if p.Action == undo.Put {
		c.waiting = append(c.waiting, p)
	} else {
		c.accept(p)
	}
}

// release accepts the waiting parts that are not parents of path.
func (c *combiner) release(path string) {
	for len(c.waiting) > 0 {
		last := c.waiting[len(c.waiting)-1]
		if strings.HasPrefix(path, last.path) {
			return
		}
		c.waiting = c.waiting[:len(c.waiting)-1]
		c.accept(last)
	}
}

func (c *combiner) accept(p part) {
	if c.plan.Skipped == "" || c.plan.Skipped == undo.Late || c.plan.Skipped == undo.Overdue {
		c.plan.Skipped = cmp.Or(p.Skipped, c.plan.Skipped)
	}
	if len(p.Edit.Remove)+len(p.Edit.Add) == 0 {
		c.others += min(len(p.live), 1)
		return
	}
	if p.Action != "" {
		c.plan.Action, c.written = undo.Put, c.written || p.Action == undo.Put
		c.plan.Have.Parts = append(c.plan.Have.Parts, p.Have.Parts...)
		c.plan.Want.Parts = append(c.plan.Want.Parts, p.Want.Parts...)
	}
	e := &c.plan.Edit
	c.paths = append(c.paths, p.path)
	e.expect = append(e.expect, p.live...)
	e.Remove = append(e.Remove, p.Edit.Remove...)
	e.Add = append(e.Add, p.Edit.Add...)
	c.growth += p.Edit.growth()
	c.bytes += cellBytes * (len(p.live) + len(p.Edit.Add))
	for i := range p.Edit.Add {
		c.bytes += size(&p.Edit.Add[i])
	}
}

func (c *combiner) full() bool { return c.bytes >= c.maxBytes }

// takeEdit returns the edit so far, and starts the next one.
func (c *combiner) takeEdit() Edit {
	e := c.edit()
	c.plan.Edit, c.paths, c.bytes = Edit{}, nil, 0
	c.edits++
	for _, v := range []*Value{&c.plan.Have, &c.plan.Want} {
		v.Parts = slices.Delete(v.Parts, min(len(v.Parts), sampleParts), len(v.Parts))
	}
	return e
}

// dropEdit is like takeEdit, but reuses the memory of the edit.
func (c *combiner) dropEdit() {
	e := c.takeEdit()
	c.plan.Edit, c.paths = Edit{Remove: e.Remove[:0], Add: e.Add[:0], expect: e.expect[:0]}, e.scope.paths[:0]
}

func (c *combiner) edit() Edit {
	e := c.plan.Edit
	e.Key = c.outline.key
	e.scope = &scope{paths: c.paths, kinds: c.outline.kinds, heads: c.outline.heads}
	return e
}

// finish returns the plan, with the last edit.
func (c *combiner) finish() Plan {
	c.release("")
	o, empty := c.outline, c.others == 0 && !c.written
	p := o.planHead(empty)
	e := c.edit()
	e.Remove, e.Add = append(e.Remove, p.Edit.Remove...), append(e.Add, p.Edit.Add...)
	e.counterEdit = p.Edit.counterEdit
	e.setExpiry, e.deadline = p.Edit.setExpiry, p.Edit.deadline
	c.growth += p.Edit.growth()
	p.Edit, p.Action = e, cmp.Or(p.Action, c.plan.Action)
	p.Skipped = cmp.Or(p.Skipped, c.plan.Skipped, o.whole.late)
	if holdsElements(p.Have) {
		p.Have.Parts, p.Have.Others = c.plan.Have.Parts, c.others
	}
	if holdsElements(p.Want) {
		p.Want.Parts, p.Want.Others = c.plan.Want.Parts, c.others
	}
	switch r := o.replacement; {
	case p.Action == "":
		p.Edit = Edit{}
	case r != nil && r.obstacle != "":
		p.Action, p.Edit, p.Skipped = "", Edit{}, cmp.Or(r.head.Skipped, r.obstacle)
	case p.Want.Kind == 0, r == nil && empty:
		p.Action = undo.Delete
	}
	return p
}

func holdsElements(v Value) bool { return v.Kind == crdt.KindSet || v.Kind == crdt.KindMap }
