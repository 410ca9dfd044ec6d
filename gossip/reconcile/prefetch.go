package reconcile

import "github.com/meshkv/meshkv/crdt"

// A lookup in a large trie is a chain of dependent cache misses. The functions in this file
// perform the same step of many lookups in a row, so that the CPU overlaps the misses. Each loop
// is short enough for the CPU to run several iterations ahead.

// prefetchUpdates is the number of updates whose lookups are interleaved. With more, the first
// pages would leave the CPU's TLB before they are used.
const prefetchUpdates = 32

// prefetch loads the memory that at most prefetchUpdates updates will need.
func (t *Trie) prefetch(updates []update) {
	var leaves [prefetchUpdates]*node
	for i := range updates {
		leaves[i] = &t.root
	}
	for depth, deeper := uint8(0), true; deeper && depth < maxDepth; depth++ {
		deeper = false
		for i := range updates {
			if kids := leaves[i].kids; kids != nil {
				leaves[i], deeper = &kids.nodes[nibble(updates[i].key, depth)], true
			}
		}
	}
	sum := uint64(0)
	for i := range updates {
		items := leaves[i].items
		if !updates[i].removes && len(items) < cap(items) { // an insert touches only the end
			sum += uint64(items[:len(items)+1][len(items)].low)
			continue
		}
		for at := len(items) - 1; at >= 0; at -= 5 { // one item per cache line
			sum += uint64(items[at].low)
		}
	}
	refs := make([]ref, 0, prefetchUpdates)
	for i := range updates {
		if !updates[i].removes {
			continue
		}
		for _, it := range leaves[i].items {
			if it.hash() == updates[i].old.hash {
				refs = append(refs, it.ref)
				break
			}
		}
	}
	for _, r := range refs {
		sum += t.cells.dot(r).Seq
	}
	t.warmed = sum
}

// prefetchKeys loads the keys of a leaf that is about to be split.
func (t *Trie) prefetchKeys(items []item) {
	var keys [splitAbove + 1]string
	items = items[:min(len(items), len(keys))]
	sum := uint64(0)
	for _, it := range items {
		if it.ref&inBlock != 0 {
			number, _ := it.ref.block()
			sum += uint64(t.cells.blocks[number].Len())
		}
	}
	for i, it := range items {
		keys[i] = t.cells.key(it.ref)
	}
	for _, key := range keys[:len(items)] {
		if key != "" {
			sum += uint64(key[0]) + uint64(key[len(key)-1])
		}
	}
	t.warmed = sum
}

// Warm does nothing.
//
// Deprecated: Use [Trie.Apply], which prefetches by itself.
func (t *Trie) Warm(old, cells []*crdt.Cell) {}
