package history

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/undolog"
)

// A largeValue lists the elements that a large set or map had at the time of a read.
type largeValue struct {
	elements *undolog.Elements
	res      *crdt.Resolution
	kind     crdt.Kind

	group   []*crdt.Cell    // an element, and the fields that are nested under it
	ready   []client.Change // the next items
	expiry  []client.Change // the last item, if the key had a deadline
	skipped int             // how many items precede ready
	ended   bool            // ready has the last item
}

// rewind returns the cells that the key of t had at the time of the read. Of a large set or map,
// they include only the newest element. large then has all of them, and the caller must close it.
func (r *reader) rewind(ctx context.Context, t *undolog.Timeline) (cells []*crdt.Cell, large *largeValue, err error) {
	if t.RewindUnlessLarge() {
		return t.Cells(), nil, nil
	}
	elements, err := t.Split(ctx, func(undolog.Step) {})
	if err != nil {
		return nil, nil, err
	}
	cells, large = t.Cells(), &largeValue{elements: elements}
	large.res = crdt.ResolveCells(append(slices.Clip(cells), &crdt.Cell{Kind: crdt.KindSet}))
	var newest *crdt.Cell
	for element := range elements.All() {
		for _, c := range large.visible(element, r.query.AtMs) {
			if newest == nil || c.Compare(newest) > 0 {
				newest = c
			}
		}
	}
	hides := func(c *crdt.Cell) bool {
		return c.Compare(newest) > 0 && large.res.Visible(c, r.query.AtMs, crdt.OwnerAlive) == crdt.Shown
	}
	if err := elements.Err(); err != nil || newest == nil || slices.ContainsFunc(cells, hides) {
		elements.Close()
		return cells, nil, err
	}
	large.kind = newest.Kind
	return append(cells, newest), large, nil
}

// visible rewinds an element, and returns the cells that a read returned then.
func (v *largeValue) visible(element *undolog.Timeline, atMs int64) []*crdt.Cell {
	element.Rewind()
	return slices.DeleteFunc(element.Cells(), func(c *crdt.Cell) bool { return v.res.Visible(c, atMs, crdt.OwnerAlive) != crdt.Shown })
}

// close may be called on a nil value.
func (v *largeValue) close() {
	if v != nil {
		v.elements.Close()
	}
}

// resumeContents fills the page from the large value that the previous page has suspended. It
// reports false if there is none.
func (r *reader) resumeContents() (resumed bool, err error) {
	v, ok := resume[*largeValue](r)
	if !ok {
		return false, nil
	}
	done, err := r.addLarge(r.start.Key, v, r.start.Skip)
	if done {
		r.continueAt(cursor{Key: r.start.Key, Done: true})
	}
	return true, err
}

// resume returns the state that the previous page has suspended with the elements of a large key.
func resume[T any](r *reader) (state T, ok bool) {
	elements := r.log.Resume(r.query, r.start.Key, r.start.Position)
	if elements == nil {
		return state, false
	}
	state, ok = elements.State.(T)
	if !ok { // the cursor is from another operation
		elements.Close()
	}
	return state, ok
}

// addLarge adds the items of v to the page, from the one with the index skip. If the page fills up,
// it suspends v and ends the page. Otherwise it closes v.
func (r *reader) addLarge(key string, v *largeValue, skip int) (done bool, err error) {
	for len(v.ready) > 0 || !v.ended {
		if len(v.ready) == 0 {
			if err := v.read(r.source, r.query.AtMs); err != nil {
				v.close()
				return false, fmt.Errorf("read key %q: %w", key, err)
			}
			continue
		}
		if v.skipped >= skip {
			if r.bytes >= pageBytes {
				v.elements.State = v
				r.continueAt(cursor{Key: key, Skip: v.skipped, Position: v.elements.Suspend()})
				return false, nil
			}
			r.addContent(v.ready[0])
		}
		v.ready = v.ready[1:]
		v.skipped++
	}
	v.close()
	return true, nil
}

// read fills v.ready with the next items.
func (v *largeValue) read(s source, atMs int64) error {
	bytes := 0
	flush := func() error {
		if len(v.group) == 0 {
			return nil
		}
		_, changes, err := s.Resolve(v.group, atMs)
		v.ready, v.group = append(v.ready, changes...), v.group[:0]
		return err
	}
	for element := range v.elements.Rest() {
		if nested := v.kind == crdt.KindMap && len(v.group) > 0 && strings.HasPrefix(element.Key, v.group[0].Path); !nested {
			if err := flush(); err != nil {
				return err
			}
		}
		for _, c := range v.visible(element, atMs) {
			bare := *c
			if c.Flags&crdt.FlagKeyTTL != 0 { // the key's deadline is in v.expiry
				bare.Expires, bare.Flags = 0, c.Flags&^crdt.FlagKeyTTL
			}
			if c.Kind == v.kind {
				v.group = append(v.group, &bare)
				bytes += itemBytes + len(c.Path) + len(c.Value)
			}
		}
		if bytes >= pageBytes {
			return v.elements.Err()
		}
	}
	err := cmp.Or(v.elements.Err(), flush())
	v.ready, v.ended = append(v.ready, v.expiry...), true
	return err
}
