package history

import (
	"context"
	"iter"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// editBytes limits the memory of the part of a large key that one page writes.
const editBytes = 2 << 20

// A largeKey is a set or map whose undo takes several pages. Each page writes one edit. If the
// state is lost between two pages, the next one plans the key again, and so finds the rest.
type largeKey struct {
	key      string
	elements *undolog.Elements
	outline  *revert.Outline
	summary  revert.Summary
	last     bool // the current page has the last edit
}

// planLarge plans a key that is too large for the memory. It sets u.large if the plan has no edit.
func (u *undoer) planLarge(ctx context.Context, t *undolog.Timeline, r *stepReader) (revert.Plan, error) {
	r.stepNotes = stepNotes{}
	l := &largeKey{key: t.Key, outline: revert.NewOutline(t.Live, u.Now.UnixMilli())}
	var err error
	l.elements, err = t.Split(ctx, func(s undolog.Step) {
		if step, ok := r.note(&s); ok {
			l.outline.Back(step)
		}
	})
	if err != nil {
		return revert.Plan{}, err
	}
	if step, ok := r.origin(); ok {
		l.outline.Back(step)
	}
	l.summary = l.outline.Plan(u.elements(t.Key, l.elements.All()), editBytes)
	err = l.elements.Err()
	if err == nil && l.summary.Partial {
		u.large = l
	} else {
		l.elements.Close()
	}
	return l.summary.Plan, err
}

// elements presents the timelines of a large key's elements to the planner. They may be several
// pages old, so an element that has changed meanwhile gets one more step.
func (u *undoer) elements(key string, timelines iter.Seq[*undolog.Timeline]) iter.Seq[revert.Element] {
	r := stepReader{undoer: u}
	return func(yield func(revert.Element) bool) {
		for t := range timelines {
			live := slices.DeleteFunc(u.replica.Keyspace.Undo().CellsAt(key, t.Key), func(c *crdt.Cell) bool {
				return c.Kind != crdt.KindSet && c.Kind != crdt.KindMap
			})
			steps := func(yield func(revert.Step) bool) {
				if step, changed := u.stepBetween(t.Live, live); changed && !yield(step) {
					return
				}
				for s := range t.Writes() {
					if step, ok := r.step(&s); ok && !yield(step) {
						return
					}
				}
			}
			if !yield(revert.Element{Path: t.Key, Live: live, Steps: steps}) {
				return
			}
		}
	}
}

// stepBetween returns the change that has just turned the cells before into those after. Only a
// rollback reverts it.
func (u *undoer) stepBetween(before, after []*crdt.Cell) (step revert.Step, changed bool) {
	in := func(cells []*crdt.Cell, c *crdt.Cell) bool {
		return slices.ContainsFunc(cells, func(other *crdt.Cell) bool { return other.Dot == c.Dot })
	}
	for _, c := range before {
		if !in(after, c) {
			step.Removed = append(step.Removed, c)
		}
	}
	for _, c := range after {
		if !in(before, c) {
			step.Added = append(step.Added, c.Dot)
		}
	}
	step.AtMs = u.Now.UnixMilli()
	if u.request.Rollback {
		step.Choice = revert.Selected
	}
	return step, len(step.Removed)+len(step.Added) > 0
}

// startLarge gives k, the plan of u.large, its first edit, unless the page is not to write k.
func (u *undoer) startLarge(k *plannedKey, writes bool) error {
	if writes && u.request.Write.Deletes && u.large.summary.Grows && k.Action == undo.Put {
		k.Action = "" // the next pass writes it
	}
	if !writes || k.Action == "" {
		u.closeLarge()
		return nil
	}
	return u.nextEdit(k)
}

func (u *undoer) nextEdit(k *plannedKey) error {
	l := u.large
	k.Edit, l.last = l.outline.NextEdit(u.elements(l.key, l.elements.Rest()))
	return l.elements.Err()
}

// resumeLarge plans the next edit of the key that the previous page has suspended. It reports false
// if there is none.
func (u *undoer) resumeLarge() (resumed bool, err error) {
	u.large, resumed = resume[*largeKey](u.reader)
	if !resumed {
		return false, nil
	}
	var k plannedKey
	k.Key, k.Plan = u.large.key, u.large.summary.Plan
	k.Skipped = "" // the first page has listed it
	err = u.nextEdit(&k)
	u.keys = append(u.keys, k)
	return true, err
}

// endLarge must be called after the page has been executed. If it has written an edit of u.large,
// the next page continues after that edit. The client counts the keys that pages list, so only one
// page lists the key as written.
func (u *undoer) endLarge() {
	listed := u.start.Listed && len(u.keys) > 0 && u.keys[0].Key == u.start.Key
	if l, last := u.large, len(u.keys)-1; l != nil && last >= 0 && u.keys[last].Key == l.key {
		next := cursor{Key: l.key, Done: l.last, Listed: listed && last == 0 || u.keys[last].Action != ""}
		if !l.last {
			l.elements.State, u.large = l, nil
			next.Position = l.elements.Suspend()
		}
		u.continueAt(next)
	}
	if listed && u.keys[0].Action != "" {
		u.keys = u.keys[1:]
	}
}

func (u *undoer) closeLarge() {
	if u.large != nil {
		u.large.elements.Close()
		u.large = nil
	}
}
