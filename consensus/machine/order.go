package machine

import (
	"bytes"
	"cmp"
	"slices"
)

// An Order filters and sorts the entries of a Get in a transaction, before Get.Limit
// applies. The zero value selects all entries in key order. Any other value requires
// ProgramLevel.
type Order struct {
	// By is TargetVersion, TargetCreate, TargetMod or TargetValue, or 0 to sort by key. Ties
	// are in ascending key order.
	By         Target
	Descending bool
	// These are inclusive bounds on the entries' revisions, where 0 means none. They do not
	// affect Get.Count.
	MinMod, MaxMod, MinCreate, MaxCreate Revision
}

func (o *Order) code(c *coder) {
	c.fields(6, (*uint64)(&o.By), (*uint64)(&o.MinMod), (*uint64)(&o.MaxMod), (*uint64)(&o.MinCreate), (*uint64)(&o.MaxCreate))
	c.bool(&o.Descending)
	c.check(o.By <= TargetValue && *o != Order{})
}

func (o *Order) admits(e *Entry) bool {
	return e.Mod >= o.MinMod && (o.MaxMod == 0 || e.Mod <= o.MaxMod) && e.Create >= o.MinCreate && (o.MaxCreate == 0 || e.Create <= o.MaxCreate)
}

func (o *Order) compare(a, b *Entry) int {
	if o.Descending {
		a, b = b, a
	}
	switch o.By {
	case TargetVersion:
		return cmp.Compare(a.Version, b.Version)
	case TargetCreate:
		return cmp.Compare(a.Create, b.Create)
	case TargetMod:
		return cmp.Compare(a.Mod, b.Mod)
	case TargetValue:
		return bytes.Compare(a.Value, b.Value)
	}
	return cmp.Compare(a.Key, b.Key)
}

// getOrdered executes a Get that has an Order. Only the entries that it returns count
// toward MaxResult.
func (ev *evaluation) getOrdered(op *Get, rev Revision, res *OpResult) {
	var found []*Entry
	total := uint64(0)
	ev.m.scan(op.Span, rev, func(e *Entry) bool {
		if total++; op.Order.admits(e) {
			found = append(found, e)
		}
		return ev.visit()
	})
	if ev.err != nil {
		return
	}
	slices.SortStableFunc(found, op.Order.compare)
	for _, e := range found {
		if !op.collect(ev.m.current(e), res) || !ev.countCollected(e, op, res) {
			break
		}
	}
	if op.Count || op.NoEntries {
		res.Count = total
	}
}
