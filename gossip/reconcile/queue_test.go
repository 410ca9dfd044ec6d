package reconcile

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// Apply has the effect of inserting and removing the cells one by one, whatever is in the queue
// when cells move to blocks or a snapshot is taken.
func TestApplyEqualsOneByOne(t *testing.T) {
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	batched, single := NewTrie(testSeed), NewTrie(testSeed)
	live := make(map[string]*crdt.Cell)
	var unblocked []*crdt.Cell
	var blocks []*cellblock.Block
	relocate := func(from *cellblock.Block, cells []*crdt.Cell) {
		var kept []crdt.Cell
		for _, c := range cells {
			if now := live[c.Key]; now != nil && now.Dot == c.Dot && rng.IntN(10) > 0 {
				kept = append(kept, *c)
			}
		}
		to := new(cellblock.New(kept))
		batched.Relocate(from, to)
		blocks = append(blocks, to)
	}
	seq, longest := uint64(0), 0
	for round := range 300 {
		var added, removed []*crdt.Cell
		size := []int{1, 1, 16, 300, 1000}[rng.IntN(5)]
		if round == 200 {
			size = 2 * maxQueued
		}
		for range size {
			key := fmt.Sprint(rng.IntN(4 * queueAbove))
			if old := live[key]; old != nil {
				removed = append(removed, old)
				single.Remove(old)
				delete(live, key)
			}
			if seq++; rng.IntN(8) > 0 {
				c := cellAt(key, uint64(1+round%3), seq)
				c.Value = fmt.Append(nil, seq)
				added, live[key] = append(added, c), c
				single.Insert(c)
			}
		}
		if len(added) > 0 && round%4 == 0 { // a sibling comes and goes within the batch
			seq++
			sibling := cellAt(added[0].Key, 9, seq)
			added, removed = append(added, sibling), slices.Insert(removed, 0, sibling)
		}
		batched.Apply(added, removed)
		longest = max(longest, len(batched.queue))
		for unblocked = append(unblocked, added...); len(unblocked) >= cellblock.MaxCells; unblocked = unblocked[cellblock.MaxCells:] {
			relocate(new(cellblock.Block), unblocked[:cellblock.MaxCells])
		}
		if i := rng.IntN(10*len(blocks) + 1); i < len(blocks) {
			from := blocks[i]
			blocks = slices.Delete(blocks, i, i+1)
			var cells []*crdt.Cell
			for j := range from.Len() {
				cells = append(cells, from.Copy(j))
			}
			relocate(from, cells)
		}
		if got, want := batched.Root(), single.Root(); got != want || batched.Len() != len(live) {
			t.Fatalf("round %d: got the root %v, want %v", round, got, want)
		}
		if round%20 != 0 {
			continue
		}
		got, want := slices.SortedFunc(batched.Snapshot().All, byDot), slices.SortedFunc(maps.Values(live), byDot)
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("round %d: a snapshot has %d cells, which differ from the %d live cells", round, len(got), len(want))
		}
		s := batched.Scrub()
		if s.Step(1<<20, func(*crdt.Cell) bool { return true }); s.Wrong() != 0 {
			t.Fatalf("round %d: the scrub found %d errors", round, s.Wrong())
		}
	}
	if longest <= keepQueued || longest > maxQueued {
		t.Errorf("the longest queue had %d updates, want %d to %d", longest, keepQueued+1, maxQueued)
	}
	batched.Apply(nil, slices.SortedFunc(maps.Values(live), byDot))
	for !batched.Compact(1 << 20) {
	}
	if batched.queue != nil || slices.ContainsFunc(batched.cells.blocks, func(b *cellblock.Block) bool { return b != nil }) {
		t.Error("the empty trie retains a queue or a block")
	}
}

// The queue does not keep many overwritten or deleted values in memory.
func TestQueueReleasesLargeValues(t *testing.T) {
	trie := NewTrie(testSeed)
	for i := range uint64(2 * queueAbove) {
		trie.Insert(cellAt(fmt.Sprint(i), 1, i+1))
	}
	value := make([]byte, 64<<10)
	var live []*crdt.Cell
	for i := range uint64(keepQueued) {
		c := cellAt("large", 2, i+1)
		c.Value = value
		trie.Apply([]*crdt.Cell{c}, live)
		live = []*crdt.Cell{c}
		if overwritten := (len(trie.queue) - 1) * len(value); overwritten > maxQueuedGarbage {
			t.Fatalf("the queue retains %d bytes of overwritten values, want at most %d", overwritten, maxQueuedGarbage)
		}
	}
}
