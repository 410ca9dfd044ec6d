package reconcile

import "github.com/meshkv/meshkv/crdt"

// A Scrub verifies a snapshot of a [Trie] in small steps, by recomputing its sums from
// the cells. Sums are otherwise only updated incrementally, so an error caused by a bug
// or a flipped bit would persist forever.
type Scrub struct {
	trie  *Trie
	stack []scrubNode
	wrong int
	buf   crdt.Cell // holds the current cell if it is in a block
}

type scrubNode struct {
	node  *node
	under prefix
}

// Scrub starts verifying a snapshot of t.
func (t *Trie) Scrub() *Scrub {
	s := &Scrub{trie: t.Snapshot()}
	s.stack = append(s.stack, scrubNode{node: &s.trie.root})
	return s
}

// Step verifies about the given number of cells and reports whether the whole snapshot
// has been verified. The function live must report whether the replica holds a cell,
// and must not retain the cell.
func (s *Scrub) Step(cells int, live func(*crdt.Cell) bool) (done bool) {
	for cells > 0 && len(s.stack) > 0 {
		last := len(s.stack) - 1
		at := s.stack[last]
		s.stack = s.stack[:last]
		cells -= 1 + s.check(at, live)
	}
	return len(s.stack) == 0
}

// check verifies one node, queues its children, and returns the number of cells that it
// examined.
func (s *Scrub) check(at scrubNode, live func(*crdt.Cell) bool) (cells int) {
	var sum Sum
	if k := at.node.kids; k != nil {
		for i := range k.nodes {
			kid := &k.nodes[i]
			sum.Hash += kid.hash
			sum.Count += kid.count()
			s.stack = append(s.stack, scrubNode{kid, at.under.child(i)})
		}
	} else {
		for _, it := range at.node.items {
			c := s.trie.cells.peek(it.ref, &s.buf)
			pos, hash := DataHash(s.trie.seed, c)
			if it.hash() != hash || !at.under.contains(pos) || !live(c) {
				s.wrong++
			}
			sum.add(hash)
		}
		cells = len(at.node.items)
	}
	if sum != at.node.sum() {
		s.wrong++
	}
	return cells
}

// Wrong returns the number of inconsistent cells and sums found so far.
func (s *Scrub) Wrong() int { return s.wrong }

// Has reports whether c is in the trie.
func (t *Trie) Has(c *crdt.Cell) bool {
	if !t.frozen {
		t.Flush()
	}
	pos, hash := DataHash(t.seed, c)
	leaf, _ := t.find(prefix{pos, maxDepth})
	return t.indexOf(leaf.items, hash, c.Dot) >= 0
}

// All yields every cell in t, leaf by leaf in order of position. t must not be modified
// during the iteration.
func (t *Trie) All(yield func(*crdt.Cell) bool) {
	if !t.frozen {
		t.Flush()
	}
	t.walk(prefix{}).rest(yield)
}
