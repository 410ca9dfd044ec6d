package reconcile

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
)

// Relocate makes the trie share the cells of the block to, instead of keeping their old
// copies alive. It also drops all references to the block from, which the block to
// replaces. Either block may be empty, and may have cells that are not in the trie.
// Relocate does not change the trie's contents.
func (t *Trie) Relocate(from, to *cellblock.Block) {
	t.mustBeMutable()
	if from.Len() > 0 { // the queue may refer to it
		t.Flush()
	}
	if to.Len() > 0 {
		t.share(to)
	}
	if from.Len() == 0 || !slices.Contains(t.cells.blocks, from) {
		return
	}
	// A live cell leaves its block if, for example, its key gets a sibling. That one
	// cell must not keep the whole block in memory.
	var c crdt.Cell
	for i := range from.Len() {
		if it := t.ownItem(from.View(i, &c)); it != nil && t.cells.isIn(it.ref, from) {
			it.ref = t.cells.replace(t.epoch, it.ref, from.Copy(i))
		}
	}
}

// share makes the trie refer to the cells of b. New cells are usually still in the queue, in the
// order of b, and then need no lookup in the tree.
func (t *Trie) share(b *cellblock.Block) {
	var c crdt.Cell
	number, at := t.cells.addBlock(t.epoch, b), -1
	for i := range b.Len() {
		unused := blockRef(number, i)
		if at >= 0 {
			at = t.findQueued(b.Dot(i), at+1)
		}
		if at < 0 {
			if it := t.ownItem(b.View(i, &c)); it != nil {
				unused, it.ref = it.ref, unused
			} else {
				at = t.findQueued(c.Dot, 0)
			}
		}
		if at >= 0 {
			t.queue[at].add.cell, t.queue[at].add.ref = nil, unused
		} else {
			t.cells.drop(t.epoch, unused)
		}
	}
}

// ownItem returns the item of c, or nil if c is not in the tree. The item is not shared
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

// Compact performs one step of a pass that reduces the trie's memory use, and reports
// whether the pass is complete. The next call then starts a new pass. A step visits about
// the given number of cells. Compact does not change the trie's contents.
//
// A leaf moves to a larger array as it grows, which leaves the heap pages of the smaller
// sizes partly empty. The pass copies the leaves of each inner node into one array
// without spare capacity. It proceeds by subtrees at depth 2, so it skips a small trie.
func (t *Trie) Compact(cells int) (done bool) {
	t.Flush()
	t.queue = nil
	if t.compacted == 0 {
		if !t.scattered {
			return true
		}
		t.scattered = false
	}
	for ; t.compacted < fanout*fanout; t.compacted++ {
		if cells <= 0 {
			return false
		}
		i, j := t.compacted/fanout, t.compacted%fanout
		if n, _ := t.find(prefix{}.child(i).child(j)); n.kids != nil {
			cells -= int(n.count())
			t.own(&t.root)
			parent := &t.root.kids.nodes[i]
			t.own(parent)
			t.compact(&parent.kids.nodes[j])
		}
	}
	t.compacted = 0
	return true
}

// compact compacts the leaves below the inner node n. It skips the leaves of a node if
// less than 1/16 of their capacity is spare.
func (t *Trie) compact(n *node) {
	t.own(n)
	var length, capacity int
	for i := range n.kids.nodes {
		kid := &n.kids.nodes[i]
		if kid.kids != nil {
			t.compact(kid)
		}
		length, capacity = length+len(kid.items), capacity+cap(kid.items)
	}
	if capacity-length <= capacity/16 {
		return
	}
	items := make([]item, 0, length)
	for i := range n.kids.nodes {
		if kid := &n.kids.nodes[i]; len(kid.items) > 0 {
			start := len(items)
			items = append(items, kid.items...)
			kid.items, kid.epoch = slices.Clip(items[start:]), t.epoch
		}
	}
}
