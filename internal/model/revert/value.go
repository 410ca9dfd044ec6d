package revert

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/reversal"
)

// A Value is what reads return for a key, or for one element.
type Value struct {
	Kind crdt.Kind // 0 if there is no value
	// Parts holds the cell of a register, the cells of a flag, or the elements of a set or map
	// that are not ephemeral, by path.
	Parts    []*crdt.Cell
	Number   int64 // the value of a counter; 1 for an enabled flag
	Deadline int64 // in Unix milliseconds; 0 means never
	Others   int   // how many elements a plan omits from Parts, because it keeps them

	single      bool // a register or one element, whose Deadline is not in Parts
	ephemeral   bool // the value, or one of its elements, is ephemeral
	incremented bool // a counter that crdt.Draft.Increment has changed
	overflows   bool
	// counter has the parts of a counter, and asOf the timestamp of its state. Both are zero if only its Number is known.
	counter reversal.Counter
	asOf    reversal.Age
	merged  *reversal.Goal // replaces both in the result of a merge
}

// valueOf returns the value that cells have at a time. If element is true, they are the cells of
// one element.
func valueOf(cells []*crdt.Cell, atMs int64, element bool) (v Value) {
	if len(cells) == 0 {
		return v
	}
	res := crdt.ResolveCells(cells)
	shows := func(c *crdt.Cell) bool { return res.Visible(c, atMs, crdt.OwnerAlive) == crdt.Shown }
	visible := slices.DeleteFunc(slices.Clone(cells), func(c *crdt.Cell) bool { return !shows(c) })
	if len(visible) == 0 {
		return v
	}
	shown := slices.MaxFunc(visible, (*crdt.Cell).Compare)
	if v.Kind = shown.Kind; element || v.Kind == crdt.KindRegister {
		v.Parts, v.Deadline, v.single, v.ephemeral = []*crdt.Cell{shown}, res.Deadline(shown), true, shown.Ephemeral()
		return v
	}
	v.Deadline = res.KeyDeadline(shown)
	visible = slices.DeleteFunc(visible, func(c *crdt.Cell) bool { return c.Kind != v.Kind })
	slices.SortFunc(visible, crdt.ComparePaths)
	switch all := slices.Values(visible); v.Kind {
	case crdt.KindCounter:
		var err error
		v.Number, err = res.CounterValue(all, shows)
		v.incremented, v.overflows = shown.Annotation(), err != nil
		v.counter = res.CounterParts(all, shows)
		v.asOf = v.counter.AsOf(newestWrite(visible))
	case crdt.KindFlag, crdt.KindInverseFlag:
		if v.Parts = slices.Collect(crdt.Elements(all)); crdt.FlagValue(all, v.Kind) {
			v.Number = 1
		}
	case crdt.KindMap:
		v.Parts = slices.Collect(crdt.Fields(all))
	default:
		v.Parts = slices.Collect(crdt.Elements(all))
	}
	v.ephemeral = slices.ContainsFunc(visible, (*crdt.Cell).Ephemeral)
	v.Parts = slices.DeleteFunc(v.Parts, (*crdt.Cell).Ephemeral)
	return v
}

// equal reports whether reads cannot tell v from other.
func (v Value) equal(other Value) bool {
	switch {
	case v.Kind != other.Kind || v.Number != other.Number || v.Deadline != other.Deadline:
		return false
	case v.Kind == crdt.KindFlag || v.Kind == crdt.KindInverseFlag:
		return true
	case v.single:
		return v.ephemeral == other.ephemeral && sameContent(v.Parts[0], other.Parts[0])
	}
	return slices.EqualFunc(v.Parts, other.Parts, sameElement)
}

func sameElement(a, b *crdt.Cell) bool { return sameContent(a, b) && ownDeadline(a) == ownDeadline(b) }

// ownDeadline returns when an element expires by a TTL of its own, or 0.
func ownDeadline(c *crdt.Cell) int64 {
	if c.Flags&crdt.FlagKeyTTL != 0 {
		return 0
	}
	return c.Expires
}

func passed(deadline, nowMs int64) bool { return deadline != 0 && deadline <= nowMs }
