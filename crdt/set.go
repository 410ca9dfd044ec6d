package crdt

import (
	"errors"
	"iter"
	"slices"
)

// ErrElement means that a set element or map field is empty or too long.
var ErrElement = errors.New("an element has 1 to 1024 bytes")

// SetAdd adds an element to an add-wins set: the element stays until it is removed by a
// replica that has observed this add. An existing element gets a new dot, so a
// concurrent removal of the earlier add does not remove it.
//
// See Bieniusa et al. 2012, "An Optimized Conflict-free Replicated Set".
func (d *Draft) SetAdd(key, element string, life Lifetime) error {
	if err := d.checkKind(key, KindSet); err != nil {
		return err
	}
	if len(element) == 0 || len(element) > MaxKeyBytes {
		return ErrElement
	}
	add := Cell{Key: key, Path: element, Kind: KindSet, Flags: life.Flags, Expires: life.Expires}
	for _, c := range replacedBy(d.r.inc, add.Kind, add.Flags, slices.Clone(d.cellsAt(key, element, KindSet))) {
		if err := d.remove(c); err != nil {
			return err
		}
	}
	return d.add(add)
}

// replacedBy returns those of the cells at one path that a write by inc replaces. It reuses the
// slice. A write replaces all cells, except that ephemeral adds of a set element by different writers
// coexist, so that the element stays while any of its writers is alive.
func replacedBy(inc Inc, kind Kind, flags Flags, cells []*Cell) []*Cell {
	if kind != KindSet || flags&FlagEphemeral == 0 {
		return cells
	}
	return slices.DeleteFunc(cells, func(c *Cell) bool { return c.Kind == KindSet && c.Ephemeral() && c.Dot.Inc != inc })
}

// sameElement reports whether a and b are adds of the same set element.
func sameElement(a, b *Cell) bool {
	return a.Kind == KindSet && b.Kind == KindSet && a.Path == b.Path && a.Key == b.Key && !a.Annotation() && !b.Annotation()
}

// SetRemove removes the locally observed adds of an element, and reports whether the
// element was visible.
func (d *Draft) SetRemove(key, element string) (removed bool, err error) {
	if err := d.checkKind(key, KindSet); err != nil {
		return false, err
	}
	if len(element) == 0 || len(element) > MaxKeyBytes {
		return false, ErrElement
	}
	for _, c := range d.cellsAt(key, element, KindSet) {
		removed = removed || d.visible(c)
		if err := d.remove(c); err != nil {
			return false, err
		}
	}
	return removed, nil
}

// Elements yields the newest cell of each path, that is, one cell per set element.
// cells must be in ComparePaths order.
func Elements(cells iter.Seq[*Cell]) iter.Seq[*Cell] {
	return func(yield func(*Cell) bool) {
		var newest *Cell
		for c := range cells {
			switch {
			case newest == nil:
			case newest.Path != c.Path:
				if !yield(newest) {
					return
				}
			case newest.Compare(c) > 0:
				continue
			}
			newest = c
		}
		if newest != nil {
			yield(newest)
		}
	}
}
