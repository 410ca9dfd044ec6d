package cells

import (
	"strings"

	"github.com/meshkv/meshkv/crdt"
)

// Overhead returns the [crdt.RepairOverhead] of key. [Index.Bytes] omits it, so that a restore or an undo does not
// fill a keyspace. It is not covered by the compatibility promise.
func (x *Index) Overhead(key string) (bytes int64, repaired bool) {
	return x.overheads.Get(key), x.overheads.Has(key)
}

// updateOverhead recomputes the overhead of c's key after c was added, removed, hidden or shown.
func (x *Index) updateOverhead(c *crdt.Cell) {
	if c.Kind != crdt.KindCounter || !crdt.IsBookkeeping(c) && !x.overheads.Has(c.Key) {
		return
	}
	bytes, repaired := crdt.RepairOverhead(x, c.Key, func(c *crdt.Cell) bool { return x.hidden == nil || !(*x.hidden)(c) })
	x.bytes.Add(x.overheads.Get(c.Key) - bytes)
	if repaired {
		x.overheads.Set(strings.Clone(c.Key), bytes) // the key shares its memory with c
	} else {
		x.overheads.Delete(c.Key)
	}
}
