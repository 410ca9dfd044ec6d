// Package revert plans how to revert selected changes of one key. It is pure, and serves both
// modes: the caller presents a version of a strong key as a register.
//
// The planner walks back through the changes of the key. It reverts the newest unbroken run of
// selected changes, and only if no other change follows that run. The elements of a set or map
// without a key TTL are independent, so each element is planned on its own. A plan is empty if the
// key already has the value from before the run, which makes an undo repeatable. An earlier undo
// and the changes that it has reverted cancel out, so they do not count as following the run.
package revert

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A Step is one recorded change of a key.
type Step struct {
	AtMs    int64
	Choice  Choice
	ByUndo  bool         // an undo has written it
	Removed []*crdt.Cell // a cell whose value has been erased has the kind 0
	Added   []crdt.Dot
}

// A Choice says whether a step is selected.
type Choice uint8

// The choices.
const (
	Unselected Choice = iota
	Selected
	Unknown // the history lacks the author or the time that would decide
)

// A Plan is what an undo does with one key.
type Plan struct {
	// Action is undo.Put or undo.Delete if Edit must be applied, and otherwise empty.
	Action undo.Action
	Edit   Edit
	// Skipped is not empty if some selected change stays in effect.
	Skipped undo.Reason
	// Have and Want are the current and the earlier value. If the elements of the key are planned
	// separately, they hold only those that Edit changes.
	Have, Want Value
	Exists     bool // the key has a visible value now
}

// Key returns the plan for a key, given its live cells and its changes, newest first. It holds
// only the cells of a few states of the key in memory, however many changes there are.
func Key(live []*crdt.Cell, steps iter.Seq[Step], nowMs int64) Plan {
	w := newWalk(live)
	for step := range steps {
		w.back(step)
	}
	if w.byElement && len(w.elements) > 0 {
		return w.planElements(nowMs)
	}
	return w.whole.plan(nowMs)
}

// A walk goes back through the changes of a key, both as a whole and element by element. Only at
// the end does it know which of the two applies.
type walk struct {
	whole     unit
	byElement bool      // all cells so far are independent elements of one kind
	kind      crdt.Kind // of those elements
	livePaths map[string][]*crdt.Cell
	elements  map[string]*unit
}

func newWalk(live []*crdt.Cell) *walk {
	w := &walk{whole: newUnit(live, false), byElement: true}
	w.noteKinds(live)
	return w
}

func (w *walk) noteKinds(cells []*crdt.Cell) {
	for _, c := range cells {
		if w.kind = cmp.Or(w.kind, c.Kind); c.Kind != w.kind || !isElement(c) || c.Flags&crdt.FlagKeyTTL != 0 {
			w.byElement, w.elements = false, nil
		}
	}
}

func isElement(c *crdt.Cell) bool { return c.Kind == crdt.KindSet || c.Kind == crdt.KindMap }

func (w *walk) back(step Step) {
	whole := w.whole.state.resolve(step)
	w.whole.back(whole)
	if w.noteKinds(whole.removed); !w.byElement {
		return
	}
	if w.elements == nil {
		w.livePaths, w.elements = byPath(w.whole.live), make(map[string]*unit)
	}
	added, removed := byPath(whole.added), byPath(whole.removed)
	for _, c := range slices.Concat(whole.added, whole.removed) {
		part := whole
		if part.added, part.removed = added[c.Path], removed[c.Path]; part.added == nil && part.removed == nil {
			continue
		}
		delete(added, c.Path)
		delete(removed, c.Path)
		if w.elements[c.Path] == nil {
			u := newUnit(w.livePaths[c.Path], true)
			w.elements[c.Path] = &u
		}
		w.elements[c.Path].back(part)
	}
}

func byPath(cells []*crdt.Cell) map[string][]*crdt.Cell {
	paths := make(map[string][]*crdt.Cell)
	for _, c := range cells {
		paths[c.Path] = append(paths[c.Path], c)
	}
	return paths
}

// planElements combines the plans of the elements.
func (w *walk) planElements(nowMs int64) Plan {
	p := Plan{Exists: valueOf(w.whole.live, nowMs, false).Kind != 0, Have: Value{Kind: w.kind}, Want: Value{Kind: w.kind}}
	if w.whole.unknown {
		p.Skipped = undo.Unknown
	}
	paths := slices.Sorted(maps.Keys(w.elements))
	plans, staying := make([]Plan, len(paths)), maps.Clone(w.livePaths)
	for i, path := range paths {
		if plans[i] = w.elements[path].plan(nowMs); plans[i].Action == undo.Delete {
			delete(staying, path)
		}
	}
	fields := slices.Sorted(maps.Keys(staying))
	for i, part := range plans {
		if part.Action == undo.Put && w.kind == crdt.KindMap && nests(paths[i], fields) {
			part = Plan{Skipped: undo.Changed}
		}
		if p.Skipped = cmp.Or(p.Skipped, part.Skipped); part.Action == "" {
			continue
		}
		p.Action = undo.Put
		p.Have.Parts, p.Want.Parts = append(p.Have.Parts, part.Have.Parts...), append(p.Want.Parts, part.Want.Parts...)
		e := &p.Edit
		e.Key, e.kind, e.paths = part.Edit.Key, w.kind, append(e.paths, paths[i])
		e.expect, e.Remove, e.Add = append(e.expect, part.Edit.expect...), append(e.Remove, part.Edit.Remove...), append(e.Add, part.Edit.Add...)
	}
	if p.Action != "" && len(staying)+len(p.Edit.Add) == 0 {
		p.Action = undo.Delete
	}
	for _, path := range p.Edit.paths {
		delete(staying, path)
	}
	p.Have.Others, p.Want.Others = len(staying), len(staying)
	return p
}

// nests reports whether one of the sorted paths of a map is nested under path, or the reverse. A
// field cannot be both a value and a map.
func nests(path string, sorted []string) bool {
	next, found := slices.BinarySearch(sorted, path)
	if found {
		next++
	}
	if next < len(sorted) && strings.HasPrefix(sorted[next], path) {
		return true
	}
	fields := crdt.FieldsOf(path)
	for depth := 1; depth < len(fields); depth++ {
		parent, _ := crdt.FieldPath(fields[:depth]...) // a prefix of a valid path is valid
		if _, found := slices.BinarySearch(sorted, parent); found {
			return true
		}
	}
	return false
}
