package keyspace

import (
	"time"

	"github.com/meshkv/meshkv/crdt"
)

const (
	// compactAfter is the age at which a value is compacted. The delay keeps keys that
	// are written often from being copied again and again.
	compactAfter = 10 * time.Second
	// compactCells is the number of cells that one tick compacts. A step takes about a
	// millisecond, and a pass over a million new cells takes 25 s.
	compactCells = 2048
)

// compact advances the compaction of the index; see [cells.Index.Compact]. A pass starts
// with each sweep, and continues on every tick until it is complete.
//
// The caller must hold k.mu. All changes must have been published, because
// publishChanges recognizes the added cells in the index by their addresses.
func (k *Keyspace) compact(now time.Time) {
	if k.compacting || !now.Before(k.sweepAt) {
		k.compacting = !k.index.Compact(crdt.HLCAt(now.Add(-compactAfter).UnixMilli()), compactCells, k.rep.Relocate)
	}
}
