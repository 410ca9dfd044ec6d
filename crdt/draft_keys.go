package crdt

import "hash/maphash"

// A keyFilter is a Bloom filter over the keys that a large draft has changed. Most batches change
// each key once, and the filter spares them the maps that find a key's earlier changes. It holds
// every key until it is started.
type keyFilter struct {
	started bool
	seed    maphash.Seed
	words   *[MaxBatchCells]uint64 // reused by later drafts
}

// emptied returns a filter that has not been started, and has the memory of f.
func (f keyFilter) emptied() keyFilter { return keyFilter{seed: f.seed, words: f.words} }

func (f *keyFilter) start() {
	if f.started = true; f.words == nil {
		f.seed, f.words = maphash.MakeSeed(), new([MaxBatchCells]uint64)
	}
	clear(f.words[:])
}

// bits returns the bits that stand for key, which are all in one word.
func (f *keyFilter) bits(key string) (word *uint64, mask uint64) {
	h := maphash.String(f.seed, key)
	return &f.words[h>>32%MaxBatchCells], 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63) | 1<<(h>>18&63)
}

func (f *keyFilter) add(key string) {
	word, mask := f.bits(key)
	*word |= mask
}

func (f *keyFilter) mayContain(key string) bool {
	if !f.started {
		return true
	}
	word, mask := f.bits(key)
	return *word&mask == mask
}

// noteChanged records that a cell of key has been added or removed. It starts the filter once the
// draft is too large to search linearly.
func (d *Draft) noteChanged(key string) {
	switch {
	case d.changed.started:
		d.changed.add(key)
	case len(d.added) > maxAddedScan || len(d.removed) > maxRemovedScan:
		d.changed.start()
		for _, cells := range [2][]*Cell{d.added, d.removed} {
			for _, c := range cells {
				d.changed.add(c.Key)
			}
		}
	}
}
