package reconcile

import "github.com/meshkv/meshkv/crdt"

const (
	splitAbove = 64 // a leaf with more items is split
	mergeBelow = 32 // an inner node with fewer items is collapsed into a leaf
)

// A Trie is a 16-ary Merkle tree over the live cells of a replica. It indexes cells by
// the hash of their key, and keeps the [Sum] of every subtree. A leaf splits above 64
// items and an inner node collapses below 32, so two tries with the same cells may
// differ in shape, but never in their sums. The trie uses 24 to 36 bytes per cell,
// and less after [Trie.Relocate] and [Trie.Compact]. Usage is highest when leaves have
// just split.
//
// A Trie is not safe for concurrent use, but its snapshots may be read while the Trie
// is being modified.
//
// Nodes are stored by value in their parents, because cache misses dominate the cost of
// an update in a large trie. At a million cells, an update has three cache misses: one
// each for the leaf, the leaf's items and the slab.
type Trie struct {
	seed   uint64
	epoch  uint64
	frozen bool
	root   node
	cells  slab
	warmed uint64 // sink that keeps the compiler from removing the loads that prefetch

	queue   []update // the changes from Apply that root does not have yet, oldest first
	queued  Sum      // their effect on the digest
	garbage int      // an upper bound on the size of the values that they remove

	scattered bool // a leaf may have gained spare capacity since the last pass of Compact began
	compacted int  // number of subtrees that the current pass of Compact has visited
}

// A node is an inner node if kids is not nil, and a leaf otherwise.
//
// Nodes are copied on write. Each snapshot increments the trie's epoch. A node with an
// older epoch shares its kids or items with a snapshot, so they must be copied before
// they are modified.
type node struct {
	hash  uint64 // sum of the hashes of all items in the subtree
	epoch uint64
	kids  *kids
	items []item // contents of a leaf, unsorted
}

type kids struct {
	count uint64 // total number of items in the subtree
	nodes [fanout]node
}

// An item is a leaf's reference to a cell, with the cell's hash. The hash is split in
// two, so that the struct takes 12 bytes instead of 16.
type item struct {
	low, high uint32
	ref       ref
}

func newItem(hash uint64, r ref) item { return item{uint32(hash), uint32(hash >> 32), r} }

func (it item) hash() uint64 { return uint64(it.high)<<32 | uint64(it.low) }

// NewTrie returns an empty trie. All replicas of a keyspace must use the same seed.
func NewTrie(seed uint64) *Trie { return &Trie{seed: seed} }

// Root returns the digest of all cells.
func (t *Trie) Root() Sum {
	return Sum{t.root.hash + t.queued.Hash, t.root.count() + t.queued.Count}
}

// Len returns the number of cells.
func (t *Trie) Len() int { return int(t.Root().Count) }

// Snapshot returns an immutable snapshot of t, in a time that does not depend on its size.
// Later changes to t copy the nodes that they modify.
func (t *Trie) Snapshot() *Trie {
	if t.frozen {
		return t
	}
	t.Flush()
	t.epoch++
	return &Trie{seed: t.seed, frozen: true, root: t.root, cells: t.cells.snapshot()}
}

func (n *node) count() uint64 {
	if n.kids != nil {
		return n.kids.count
	}
	return uint64(len(n.items))
}

func (n *node) sum() Sum { return Sum{n.hash, n.count()} }

// own makes the kids or items of n writable, by copying them if they are shared with a
// snapshot.
func (t *Trie) own(n *node) {
	if n.epoch != t.epoch {
		t.copyShared(n)
	}
}

func (t *Trie) copyShared(n *node) {
	n.epoch = t.epoch
	if n.kids != nil {
		c := *n.kids
		n.kids = &c
	} else {
		t.growLeaf(n)
	}
}

// growLeaf moves the items of n to a new array with room for at least one more.
func (t *Trie) growLeaf(n *node) {
	n.items = append(make([]item, 0, capacityFor(len(n.items)+1)), n.items...)
	t.scattered = true
}

// capacityFor returns the slice capacity for a leaf with n items. It rounds up to a
// multiple of 4, 8 or 16, so that a leaf grows by about a third at a time. Doubling
// would waste a third of the memory, and smaller steps would create too much garbage.
func capacityFor(n int) int {
	switch {
	case n <= 16:
		return (n + 3) &^ 3
	case n <= 32:
		return (n + 7) &^ 7
	}
	return (n + 15) &^ 15
}

// Insert adds a live cell, which must not be in the trie.
func (t *Trie) Insert(c *crdt.Cell) {
	t.Flush()
	key := keyHash(t.seed, c)
	t.insert(key, additionOf(key, c))
}

// insert adds a cell whose keyHash is key.
func (t *Trie) insert(key uint64, a addition) {
	pos, hash := positionOf(key, a.hash), a.hash
	n, depth := &t.root, uint8(0)
	for ; n.kids != nil; depth++ {
		t.own(n)
		n.hash += hash
		n.kids.count++
		n = &n.kids.nodes[nibble(pos, depth)]
	}
	t.own(n)
	n.hash += hash
	if len(n.items) == cap(n.items) {
		t.growLeaf(n)
	}
	n.items = append(n.items, newItem(hash, t.store(a)))
	if len(n.items) > splitAbove && depth < maxDepth {
		t.split(n, depth)
	}
}

// Replace replaces the cell old with c, provided that both belong in the same leaf.
// That is nearly always the case for cells of the same key. Otherwise Replace changes
// nothing and reports false.
func (t *Trie) Replace(old, c *crdt.Cell) bool {
	t.Flush()
	key := keyHash(t.seed, c) // assumes that both cells have the same key; if not, the lookup of old fails
	return t.replace(key, identify(key, old), additionOf(key, c))
}

// replace is Replace for two cells whose keyHash is key.
func (t *Trie) replace(key uint64, old identity, a addition) bool {
	pos, hash, was := positionOf(key, a.hash), a.hash, old.hash
	leaf, _ := t.find(prefix{pos, maxDepth})
	i := t.indexOf(leaf.items, was, old.dot)
	if i < 0 {
		return false
	}
	n := &t.root
	for depth := uint8(0); n.kids != nil; depth++ {
		t.own(n)
		n.hash += hash - was
		n = &n.kids.nodes[nibble(pos, depth)]
	}
	t.own(n)
	n.hash += hash - was
	if r := n.items[i].ref; a.cell != nil {
		n.items[i] = newItem(hash, t.cells.replace(t.epoch, r, a.cell))
	} else {
		t.cells.drop(t.epoch, r)
		n.items[i] = newItem(hash, a.ref)
	}
	return true
}

// split turns the leaf n, which is at the given depth, into an inner node.
func (t *Trie) split(n *node, depth uint8) {
	t.prefetchKeys(n.items)
	var counts [fanout]int
	targets := make([]int, 0, splitAbove+1) // the child of each item
	for i, it := range n.items {
		targets = append(targets, nibble(t.position(it), depth))
		counts[targets[i]]++
	}
	n.kids = &kids{count: uint64(len(n.items))}
	nodes := &n.kids.nodes
	for i, k := range counts {
		if k > 0 {
			nodes[i] = node{epoch: t.epoch, items: make([]item, 0, capacityFor(k))}
		}
	}
	for i, it := range n.items {
		kid := &nodes[targets[i]]
		kid.items = append(kid.items, it)
		kid.hash += it.hash()
	}
	n.items = nil
	for i := range nodes {
		if kid := &nodes[i]; len(kid.items) > splitAbove && depth+1 < maxDepth {
			t.split(kid, depth+1)
		}
	}
}

// position returns the position of an item in the hash space. It is rarely needed, so
// it is recomputed instead of stored.
func (t *Trie) position(it item) uint64 {
	var buf crdt.Cell
	return positionOf(keyHash(t.seed, t.cells.peek(it.ref, &buf)), it.hash())
}

// Remove removes c and reports whether it was in the trie.
func (t *Trie) Remove(c *crdt.Cell) bool {
	t.Flush()
	key := keyHash(t.seed, c)
	return t.remove(key, identify(key, c))
}

// remove is Remove for a cell whose keyHash is key.
func (t *Trie) remove(key uint64, c identity) bool {
	pos, hash := positionOf(key, c.hash), c.hash
	leaf, _ := t.find(prefix{pos, maxDepth})
	i := t.indexOf(leaf.items, hash, c.dot)
	if i < 0 {
		return false
	}
	n, r := &t.root, leaf.items[i].ref
	for depth := uint8(0); n.kids != nil; depth++ {
		if n.kids.count <= mergeBelow {
			n.items = n.appendItems(make([]item, 0, capacityFor(int(n.kids.count))))
			n.kids, n.epoch = nil, t.epoch
			i = t.indexOf(n.items, hash, c.dot)
			break
		}
		t.own(n)
		n.hash -= hash
		n.kids.count--
		n = &n.kids.nodes[nibble(pos, depth)]
	}
	t.cells.drop(t.epoch, r)
	t.scattered = true
	last := len(n.items) - 1
	if last == 0 {
		*n = node{}
		return true
	}
	t.own(n)
	n.hash -= hash
	n.items[i] = n.items[last]
	n.items = n.items[:last]
	return true
}

// indexOf returns the index of the cell with the given hash and dot, or -1.
func (t *Trie) indexOf(items []item, hash uint64, d crdt.Dot) int {
	for i, it := range items {
		if it.hash() == hash && t.cells.dot(it.ref) == d {
			return i
		}
	}
	return -1
}

func (n *node) appendItems(out []item) []item {
	if n.kids == nil {
		return append(out, n.items...)
	}
	for i := range n.kids.nodes {
		out = n.kids.nodes[i].appendItems(out)
	}
	return out
}

func (t *Trie) mustBeMutable() {
	if t.frozen {
		panic("reconcile: bug in the caller: attempt to modify a Trie snapshot, which is read-only")
	}
}

// find returns the node for the prefix p, and its depth. If the trie is not that deep,
// it returns the leaf that contains p, whose depth is less than p.depth.
func (t *Trie) find(p prefix) (n *node, depth uint8) {
	n = &t.root
	for n.kids != nil && depth < p.depth {
		n = &n.kids.nodes[nibble(p.bits, depth)]
		depth++
	}
	return n, depth
}

// sum returns the digest of the cells under p.
func (t *Trie) sum(p prefix) Sum {
	n, depth := t.find(p)
	if depth == p.depth {
		return n.sum()
	}
	var s Sum
	for _, it := range n.items {
		if p.contains(t.position(it)) {
			s.add(it.hash())
		}
	}
	return s
}

// children returns the digests of the 16 children of p.
func (t *Trie) children(p prefix) (sums [fanout]Sum) {
	n, _ := t.find(p)
	if n.kids != nil {
		for i := range sums {
			sums[i] = n.kids.nodes[i].sum()
		}
		return sums
	}
	for _, it := range n.items {
		if pos := t.position(it); p.contains(pos) {
			sums[nibble(pos, p.depth)].add(it.hash())
		}
	}
	return sums
}

// A walker is a resumable iterator over the cells under a prefix in a snapshot. Its
// memory use is bounded by the depth of the trie.
type walker struct {
	trie   *Trie
	under  prefix
	stack  []*node // nodes to visit; the next one is last
	items  []item
	filter bool // the leaf covers more than the prefix, so its items must be filtered
}

// walk returns an iterator over the cells under p.
func (t *Trie) walk(p prefix) *walker {
	w := &walker{trie: t, under: p}
	n, depth := t.find(p)
	w.stack, w.filter = append(w.stack, n), depth < p.depth
	return w
}

// next returns the next cell, or nil at the end.
func (w *walker) next() *crdt.Cell {
	for {
		for len(w.items) > 0 {
			it := w.items[0]
			w.items = w.items[1:]
			if !w.filter || w.under.contains(w.trie.position(it)) {
				return w.trie.cells.get(it.ref)
			}
		}
		last := len(w.stack) - 1
		if last < 0 {
			return nil
		}
		n := w.stack[last]
		w.stack = w.stack[:last]
		w.items = n.items
		if n.kids != nil {
			for i := fanout - 1; i >= 0; i-- {
				if kid := &n.kids.nodes[i]; kid.count() > 0 {
					w.stack = append(w.stack, kid)
				}
			}
		}
	}
}

// rest yields the remaining cells.
func (w *walker) rest(yield func(*crdt.Cell) bool) {
	for c := w.next(); c != nil && yield(c); c = w.next() {
	}
}
