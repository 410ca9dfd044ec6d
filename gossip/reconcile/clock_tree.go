package reconcile

import (
	"cmp"
	"slices"
	"sort"

	"github.com/meshkv/meshkv/crdt"
)

// A clockTree is a Merkle tree over the entries of a clock (version vector), as a
// [Trie] is over cells. It is built from a small, immutable snapshot, so it is stored
// simply as the entries sorted by hash position, with prefix sums of their hashes.
type clockTree struct {
	entries []clockItem
}

type clockItem struct {
	pos uint64
	inc crdt.Inc
	sum uint64 // the sum of the hashes of this entry and all before it
}

// incPosition returns the position of an incarnation's clock entry in the hash space. No
// two incarnations have the same position.
func incPosition(seed uint64, inc crdt.Inc) uint64 {
	return mix(mix(seed+0x8cb92ba72f3d8dd7) + uint64(inc))
}

func newClockTree(seed uint64, c *crdt.Clock) *clockTree {
	t := &clockTree{entries: make([]clockItem, 0, c.Len())}
	for inc, e := range c.All() {
		t.entries = append(t.entries, clockItem{incPosition(seed, inc), inc, EntryHash(seed, inc, e)})
	}
	slices.SortFunc(t.entries, func(a, b clockItem) int { return cmp.Compare(a.pos, b.pos) })
	for i := range t.entries {
		t.entries[i].sum += t.sumBefore(i)
	}
	return t
}

// sumBefore returns the sum of the hashes of entries[:i].
func (t *clockTree) sumBefore(i int) uint64 {
	if i == 0 {
		return 0
	}
	return t.entries[i-1].sum
}

// search returns the index of the first entry at or after pos.
func (t *clockTree) search(pos uint64) int {
	return sort.Search(len(t.entries), func(i int) bool { return t.entries[i].pos >= pos })
}

// bounds returns the index range [lo, hi) of the entries under p.
func (t *clockTree) bounds(p prefix) (lo, hi int) {
	last := p.last()
	return t.search(p.bits), sort.Search(len(t.entries), func(i int) bool { return t.entries[i].pos > last })
}

// under returns the entries under p, sorted by position.
func (t *clockTree) under(p prefix) []clockItem {
	lo, hi := t.bounds(p)
	return t.entries[lo:hi]
}

func (t *clockTree) sum(p prefix) Sum {
	lo, hi := t.bounds(p)
	return Sum{t.sumBefore(hi) - t.sumBefore(lo), uint64(hi - lo)}
}

func (t *clockTree) children(p prefix) (sums [fanout]Sum) {
	for i := range sums {
		sums[i] = t.sum(p.child(i))
	}
	return sums
}
