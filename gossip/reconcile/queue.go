package reconcile

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
)

const (
	// queueAbove is the number of cells up to which a trie stays in the CPU cache, and so
	// gains nothing from a queue.
	queueAbove = 1024
	// keepQueued is how many updates wait beyond their own batch. They include the cells that
	// are waiting to fill a block.
	keepQueued = cellblock.MaxCells
	// maxQueued bounds the queue, and so the time that Flush takes.
	maxQueued = 4096
	// maxQueuedGarbage bounds the bytes of the removed values that stay in memory because their
	// removal is in the queue.
	maxQueuedGarbage = 256 << 10
)

// An update adds a cell, removes a cell, or does both for the same key and path.
type update struct {
	key           uint64 // keyHash of the cells
	add           addition
	old           identity
	adds, removes bool
}

// An identity is what finds a cell in its leaf.
type identity struct {
	hash uint64
	dot  crdt.Dot
}

func identify(key uint64, c *crdt.Cell) identity {
	_, hash := dataHash(key, c.Dot)
	return identity{hash, c.Dot}
}

// An addition is a cell that is about to enter a leaf.
type addition struct {
	identity
	cell *crdt.Cell // nil if the cell has moved to a block
	ref  ref        // its place in that block
}

func additionOf(key uint64, c *crdt.Cell) addition {
	return addition{identity: identify(key, c), cell: c}
}

// store returns the ref for the item of a.
func (t *Trie) store(a addition) ref {
	if a.cell == nil {
		return a.ref
	}
	return t.cells.put(t.epoch, a.cell)
}

// effect returns the change that u makes to the digest, modulo 2⁶⁴.
func (u *update) effect() (s Sum) {
	if u.adds {
		s.add(u.add.hash)
	}
	if u.removes {
		s.remove(u.old.hash)
	}
	return s
}

// Apply adds cells that are not in the trie, and then removes cells that are. It has the effect
// of Insert and Remove, but is several times faster in a large trie, even for single cells.
//
// Each cell is hashed once, and the root changes at once. The updates of the leaves wait in a
// queue, so that the cache misses of many overlap, and so that [Trie.Relocate] can move a new
// cell to its block before the cell has a leaf. Methods that read the leaves empty the queue first.
func (t *Trie) Apply(added, removed []*crdt.Cell) {
	t.mustBeMutable()
	if len(added)+len(removed) == 0 {
		return
	}
	if len(t.queue) >= 2*keepQueued {
		t.dequeue(len(t.queue) - keepQueued)
	}
	for _, c := range removed {
		t.garbage += len(c.Value)
	}
	// Most additions are overwrites, and come in the same order as the cells that they replace.
	// A cell that is itself among the additions must wait until all of those are in.
	var lowest, highest crdt.Dot
	if len(added) > 0 && len(removed) > 0 {
		lowest, highest = slices.MinFunc(added, compareDots).Dot, slices.MaxFunc(added, compareDots).Dot
	}
	for _, c := range added {
		u := update{key: keyHash(t.seed, c), adds: true}
		u.add = additionOf(u.key, c)
		if len(removed) > 0 {
			old := removed[0]
			if wasLive := old.Dot.Compare(lowest) < 0 || old.Dot.Compare(highest) > 0; wasLive && old.Key == c.Key && old.Path == c.Path {
				u.old, u.removes, removed = identify(u.key, old), true, removed[1:]
			}
		}
		t.enqueue(&u)
	}
	for _, c := range removed {
		key := keyHash(t.seed, c)
		t.enqueue(&update{key: key, old: identify(key, c), removes: true})
	}
	if t.garbage > maxQueuedGarbage {
		t.Flush()
		t.garbage = 0
	}
}

func compareDots(a, b *crdt.Cell) int { return a.Dot.Compare(b.Dot) }

func (t *Trie) enqueue(u *update) {
	switch {
	case len(t.queue) == 0 && t.root.count() <= queueAbove:
		t.update(u)
		return
	case len(t.queue) == maxQueued:
		t.Flush()
	}
	effect := u.effect()
	t.queue, t.queued = append(t.queue, *u), Sum{t.queued.Hash + effect.Hash, t.queued.Count + effect.Count}
}

// Flush completes the work that Apply has postponed. Afterwards, the trie has no reference to a
// removed standalone cell. Flush does not change the trie's contents.
func (t *Trie) Flush() {
	t.mustBeMutable()
	t.dequeue(len(t.queue))
}

// dequeue moves the n oldest updates into the tree.
func (t *Trie) dequeue(n int) {
	for updates := range slices.Chunk(t.queue[:n], prefetchUpdates) {
		t.prefetch(updates)
		for i := range updates {
			effect := updates[i].effect()
			t.queued = Sum{t.queued.Hash - effect.Hash, t.queued.Count - effect.Count}
			t.update(&updates[i])
		}
	}
	t.queue = slices.Delete(t.queue, 0, n)
}

func (t *Trie) update(u *update) {
	if u.adds && u.removes && t.replace(u.key, u.old, u.add) {
		return
	}
	if u.adds {
		t.insert(u.key, u.add)
	}
	if u.removes {
		t.remove(u.key, u.old)
	}
}

// findQueued returns the index of the first update in t.queue[from:] that adds the standalone
// cell with dot d, or -1.
func (t *Trie) findQueued(d crdt.Dot, from int) int {
	for i := from; i < len(t.queue); i++ {
		if a := &t.queue[i].add; a.dot == d && a.cell != nil {
			return i
		}
	}
	return -1
}
