package consul

import (
	"hash/maphash"
	"sync"
	"time"
)

const (
	// indexUnit is the clock's unit in an index. It keeps indexes within maxLuaInteger.
	indexUnit = 100 * time.Microsecond
	// maxIndexSlots limits each table of localIndexes. A full table is cleared, which only makes
	// unchanged results look changed once.
	maxIndexSlots = 1 << 17
)

// localIndexes numbers the results that come from eventual keyspaces, which have no revisions. A
// result keeps its index while its contents stay the same. Otherwise it gets a higher one, from
// the clock, so indexes also rise across a restart. It is safe for concurrent use.
type localIndexes struct {
	seed maphash.Seed

	mu          sync.Mutex // protects the fields below
	last        uint64
	keys, lists map[uint64]indexSlot // by the hash of a key, or of a listing's parameters
}

type indexSlot struct{ contents, index uint64 }

func newLocalIndexes() *localIndexes {
	return &localIndexes{seed: maphash.MakeSeed(), keys: make(map[uint64]indexSlot), lists: make(map[uint64]indexSlot)}
}

// An observation is the hash of what was read, and of the contents that it had.
type observation struct{ subject, contents uint64 }

// assign returns the indexes of some keys, and of the listing that has them. No key's index is
// above that of a listing that has changed.
func (x *localIndexes) assign(list observation, keys []observation) (ofList uint64, ofKeys []uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	next := x.nextLocked()
	indexOf := func(table map[uint64]indexSlot, o observation) uint64 {
		slot, ok := table[o.subject]
		if ok && slot.contents == o.contents {
			return slot.index
		}
		if !ok && len(table) >= maxIndexSlots {
			clear(table)
		}
		table[o.subject], x.last = indexSlot{o.contents, next}, next
		return next
	}
	ofKeys = convertAll(keys, func(o *observation) uint64 { return indexOf(x.keys, *o) })
	if list != (observation{}) {
		ofList = indexOf(x.lists, list)
	}
	return ofList, ofKeys
}

// next returns an index that is higher than all earlier ones.
func (x *localIndexes) next() uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.last = x.nextLocked()
	return x.last
}

func (x *localIndexes) nextLocked() uint64 {
	return max(x.last+1, uint64(time.Now().UnixMicro()/indexUnit.Microseconds()))
}
