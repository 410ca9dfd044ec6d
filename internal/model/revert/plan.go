// Package revert plans how to revert selected changes of one key. It is pure, and serves both
// modes: the caller presents a version of a strong key as a register.
//
// The planner walks back through the changes of the key. It reverts the newest unbroken run of
// selected changes, and only if no other change follows that run. The elements of a set or map are
// independent, so each element is planned on its own, and so is the key's deadline. A plan is empty
// if the key already has the value from before the run, which makes an undo repeatable. An earlier
// undo and the changes that it has reverted cancel out, so they do not count as following the run.
//
// [Key] plans a key in memory. An [Outline] plans a set or map of any size from a stream of elements.
package revert

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A Step is one recorded change of a key.
type Step struct {
	AtMs   int64
	Choice Choice
	ByUndo bool // an undo has written it
	// Former is true if the step belongs to a removed keyspace, from which the key's has been restored.
	Former bool
	// Matches is true if a Neutral step would be selected if it were an ordinary write.
	Matches bool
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
	// Late is a step that has arrived within the selected period, but was made before it. It stays
	// in effect, as if it had arrived in time.
	Late
	// Overdue is a step that was made within the selected period, but has arrived after it. It is
	// Unselected, except that the plan lists it.
	Overdue
	// Neutral is the removal of a keyspace, or a write of its restore. The two cancel out, so a run
	// continues across them, provided that the restore has written the value that was removed.
	Neutral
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
	// Merged is set if Skipped is undo.Added. It is the plan that keeps the later adds.
	Merged *Plan
}

// Key returns the plan for a key, given its live cells and its changes, newest first. It holds
// the cells of a few states of the key in memory, and every element that has changed.
func Key(live []*crdt.Cell, steps iter.Seq[Step], nowMs int64) Plan {
	w := walk{whole: newUnit(live, false), nowMs: nowMs, mixed: !onlyElements(live)}
	for step := range steps {
		w.back(step)
	}
	if w.outline != nil && w.outline.byElement() {
		return w.planElements()
	}
	p := w.whole.plan(nowMs)
	// The unit compares values, which may be equal by chance after later adds.
	if w.merger != nil && (p.Skipped == undo.Changed || p.Skipped == "" && w.whole.blocked) && !w.whole.overtaken() {
		p = w.merger.offer(p, &w.whole.state, nowMs)
	}
	p.Skipped = cmp.Or(p.Skipped, w.whole.late)
	if p.Merged != nil {
		p.Merged.Skipped = cmp.Or(p.Merged.Skipped, w.whole.late)
	}
	return p
}

// A walk goes back through the changes of a key, both as a whole and element by element. Only at
// the end does it know which of the two applies.
type walk struct {
	nowMs  int64
	whole  unit
	merger *merger // nil unless the key is a counter, or the newest change has deleted one
	begun  bool    // back has been called

	mixed     bool     // the key has had a value that is not a set or map
	outline   *Outline // nil if mixed, and before the first change
	livePaths map[string][]*crdt.Cell
	elements  map[string]*unit
}

func isElement(c *crdt.Cell) bool { return c.Kind == crdt.KindSet || c.Kind == crdt.KindMap }

func isExpiry(c *crdt.Cell) bool { return c.Kind == crdt.KindExpiry }

// onlyElements reports whether cells can all belong to a set or map.
func onlyElements(cells []*crdt.Cell) bool {
	return !slices.ContainsFunc(cells, func(c *crdt.Cell) bool { return !isElement(c) && !isExpiry(c) })
}

func (w *walk) back(step Step) {
	whole := w.whole.state.resolve(step)
	if !w.begun {
		w.begun, w.merger = true, newMerger(w.whole.live, whole, w.nowMs)
	}
	if w.merger != nil {
		w.merger.back(whole, &w.whole.state)
	}
	w.whole.back(whole)
	w.mixed = w.mixed || !onlyElements(whole.removed)
	if w.mixed {
		w.outline, w.elements = nil, nil
		return
	}
	if w.outline == nil {
		w.outline = NewOutline(w.whole.live, w.nowMs)
		w.livePaths, w.elements = byPath(w.whole.live), make(map[string]*unit)
	}
	w.outline.back(whole)
	added, removed := byPath(whole.added), byPath(whole.removed)
	changed := maps.Clone(added)
	maps.Copy(changed, removed)
	for path := range changed {
		if w.elements[path] == nil {
			w.elements[path] = new(newUnit(w.livePaths[path], true))
		}
		part := whole
		part.added, part.removed = added[path], removed[path]
		w.elements[path].back(part)
	}
}

// byPath groups the elements among cells, without the deadline of their key.
func byPath(cells []*crdt.Cell) map[string][]*crdt.Cell {
	paths := make(map[string][]*crdt.Cell)
	for _, c := range withoutKeyTTL(cells) {
		if isElement(c) {
			paths[c.Path] = append(paths[c.Path], c)
		}
	}
	return paths
}

// planElements combines the plans of the elements.
func (w *walk) planElements() Plan {
	paths := slices.AppendSeq(slices.Collect(maps.Keys(w.livePaths)), maps.Keys(w.elements))
	slices.Sort(paths)
	c := w.outline.newCombiner(math.MaxInt)
	for _, path := range slices.Compact(paths) {
		p := part{path: path, live: w.livePaths[path]}
		if u := w.elements[path]; u != nil {
			p.Plan = u.plan(w.nowMs)
		}
		c.add(p)
	}
	return c.finish()
}
