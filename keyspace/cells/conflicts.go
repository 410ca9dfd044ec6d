package cells

import (
	"iter"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/container/shrink"
)

// isValue reports whether c is a plain value, as opposed to a part of a data type or an annotation.
func isValue(c *crdt.Cell) bool { return c.Kind == crdt.KindRegister && !c.Annotation() }

// trackConflict updates x.conflicts after c was added to or removed from a key with other cells.
func (x *Index) trackConflict(c *crdt.Cell) {
	if !isValue(c) {
		return
	}
	f := x.Family(c.Key)
	first := f.Highest(isValue)
	second := f.Highest(func(c *crdt.Cell) bool { return isValue(c) && !same(c, first) })
	if second != nil {
		x.conflicts.Set(c.Key, struct{}{})
	} else if x.conflicts.Len() > 0 {
		x.conflicts.Delete(c.Key)
	}
}

// Conflicts returns the number of keys that have several plain values, including hidden ones.
func (x *Index) Conflicts() int { return x.conflicts.Len() }

// HasConflict reports whether key counts toward [Index.Conflicts].
func (x *Index) HasConflict(key string) bool { return x.conflicts.Has(key) }

// ConflictKeys yields the keys that count toward [Index.Conflicts], in no particular order.
func (x *Index) ConflictKeys() iter.Seq[string] { return shrink.Keys(x.conflicts) }
