package reconcile

import (
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/cellblock"
)

// Relocate makes the trie share the cells of the block to, instead of keeping their old
// copies alive. It also drops all references to the block from, which the block to
// replaces. Either block may be empty, and may have cells that are not in the trie.
// Relocate does not change the trie's contents.
func (t *Trie) Relocate(from, to *cellblock.Block) {
	t.mustBeMutable()
	var c crdt.Cell
	if to.Len() > 0 {
		number := t.cells.addBlock(t.epoch, to)
		for i := range to.Len() {
			unused := blockRef(number, i)
			if it := t.ownItem(to.View(i, &c)); it != nil {
				unused, it.ref = it.ref, unused
			}
			t.cells.drop(t.epoch, unused)
		}
	}
	// A live cell leaves its block if, for example, its key gets a sibling. That one
	// cell must not keep the whole block in memory.
	for i := range from.Len() {
		if it := t.ownItem(from.View(i, &c)); it != nil && t.cells.isIn(it.ref, from) {
			it.ref = t.cells.replace(t.epoch, it.ref, from.Copy(i))
		}
	}
}

// ownItem returns the item of c, or nil if c is not in the trie. The item is not shared
// with any snapshot.
func (t *Trie) ownItem(c *crdt.Cell) *item {
	pos, hash := DataHash(t.seed, c)
	n := &t.root
	for depth := uint8(0); n.kids != nil; depth++ {
		t.own(n)
		n = &n.kids.nodes[nibble(pos, depth)]
	}
	i := t.indexOf(n.items, hash, c.Dot)
	if i < 0 {
		return nil
	}
	t.own(n)
	return &n.items[i]
}
