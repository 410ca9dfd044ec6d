package reconcile

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/cellblock"
	"github.com/meshkv/meshkv/internal/tier"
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
		trie.Warm(then, then)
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
