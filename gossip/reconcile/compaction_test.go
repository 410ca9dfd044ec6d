package reconcile

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// Relocate changes neither a trie nor its snapshots. The trie then shares the new block,
// no longer refers to the old one, and releases the memory of removed cells.
func TestRelocate(t *testing.T) {
	const groups = 6 // each group of cells is stored in one block
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	trie, seq := NewTrie(testSeed), uint64(0)
	var live [groups][cellblock.MaxCells]*crdt.Cell
	var blocks [groups]*cellblock.Block
	for g := range blocks {
		blocks[g] = new(cellblock.Block)
	}
	liveCells := func() (cells []*crdt.Cell) {
		for g := range live {
			cells = append(cells, live[g][:]...)
		}
		return slices.DeleteFunc(cells, func(c *crdt.Cell) bool { return c == nil })
	}
	check := func(trie *Trie, want []*crdt.Cell) {
		t.Helper()
		slices.SortFunc(want, byDot)
		if got := slices.SortedFunc(trie.All, byDot); len(got)+len(want) > 0 && !reflect.DeepEqual(got, want) {
			t.Fatalf("got %d cells, which differ from the %d live cells", len(got), len(want))
		}
		s := trie.Scrub()
		if s.Step(1<<20, func(*crdt.Cell) bool { return true }); s.Wrong() != 0 {
			t.Fatalf("the scrub found %d errors", s.Wrong())
		}
	}
	for round := range 100 {
		snapshot, then := trie.Snapshot(), liveCells()
		for range 200 {
			g, i := rng.IntN(groups), rng.IntN(cellblock.MaxCells)
			seq++
			old, c := live[g][i], cellAt(fmt.Sprint(g, "/", i), 1+seq%3, seq)
			c.Value = fmt.Append(nil, seq)
			switch {
			case old == nil:
				trie.Insert(c)
			case rng.IntN(2) == 0:
				trie.Remove(old)
				c = nil
			case !trie.Replace(old, c):
				t.Fatal("not replaced")
			}
			live[g][i] = c
		}
		check(snapshot, then)
		snapshot, then = trie.Snapshot(), liveCells()
		g := rng.IntN(groups)
		cells := []crdt.Cell{*cellAt("not in the trie", 9, 1)}
		for _, c := range live[g][1:] {
			if c != nil && rng.IntN(10) > 0 && round%10 > 0 { // some live cells stay out of the block
				cells = append(cells, *c)
			}
		}
		from, to := blocks[g], new(cellblock.New(cells))
		trie.Relocate(from, to)
		blocks[g] = to
		if slices.Contains(trie.cells.blocks, from) {
			t.Fatal("the trie still refers to the old block")
		}
		check(snapshot, then)
		check(trie, then)
		for _, c := range cells[1:] {
			if !trie.cells.isIn(trie.ownItem(&c).ref, to) {
				t.Fatalf("the trie does not share %s with the new block", c.Key)
			}
		}
	}
	for _, c := range liveCells() {
		trie.Remove(c)
	}
	chunks := slices.DeleteFunc(slices.Clone(trie.cells.chunks), func(c slabChunk) bool { return c.cells == nil })
	if len(chunks) > 1 || slices.ContainsFunc(trie.cells.blocks, func(b *cellblock.Block) bool { return b != nil }) {
		t.Errorf("the empty trie has %d chunks and the blocks %v, want at most one chunk and no blocks", len(chunks), trie.cells.blocks)
	}
	if len(trie.cells.blocks) > groups+1 || len(trie.cells.chunks) > groups {
		t.Errorf("got %d block numbers and %d chunk numbers, want them to be reused", len(trie.cells.blocks), len(trie.cells.chunks))
	}
}

// Compact changes neither a trie nor its snapshots, even if writes are interleaved with
// its steps, and it leaves little spare capacity.
func TestCompact(t *testing.T) {
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	trie, cells := filledTrie(30_000)
	seq := uint64(0)
	write := func() {
		for range 50 {
			seq++
			i, c := rng.IntN(len(cells)), cellAt(fmt.Sprint("new", seq), 2, seq)
			if !trie.Remove(cells[i]) {
				t.Fatalf("%s is missing", cells[i].Key)
			}
			trie.Insert(c)
			cells[i] = c
		}
	}
	check := func(trie *Trie, want []*crdt.Cell) {
		t.Helper()
		s := trie.Scrub()
		s.Step(1<<20, func(*crdt.Cell) bool { return true })
		if s.Wrong() != 0 || trie.Len() != len(want) || slices.ContainsFunc(want, func(c *crdt.Cell) bool { return !trie.Has(c) }) {
			t.Fatalf("got %d cells with %d errors, want exactly the %d live cells", trie.Len(), s.Wrong(), len(want))
		}
	}
	for range 3 {
		write()
		snapshot, then := trie.Snapshot(), slices.Clone(cells)
		steps := 1
		for ; !trie.Compact(1000); steps++ {
			write()
		}
		if steps < 20 {
			t.Errorf("the pass took %d steps of 1,000 cells", steps)
		}
		check(snapshot, then)
		check(trie, cells)
	}
	for !trie.Compact(1000) {
	}
	var capacity func(n *node) int
	capacity = func(n *node) int {
		sum := cap(n.items)
		for i := 0; n.kids != nil && i < fanout; i++ {
			sum += capacity(&n.kids.nodes[i])
		}
		return sum
	}
	if got := capacity(&trie.root); got > len(cells)*16/15 {
		t.Errorf("got a capacity of %d for %d cells, want at most 1/16 to be spare", got, len(cells))
	}
	if !trie.Compact(1) {
		t.Error("a pass started although the trie has not changed")
	}
}
