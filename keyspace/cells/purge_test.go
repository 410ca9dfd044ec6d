package cells

import (
	"fmt"
	"math"
	"testing"

	"github.com/meshkv/meshkv/internal/model/cellblock"
)

// One removed cell is too few for Compact to rebuild its block.
func TestPurgeRebuildsBlock(t *testing.T) {
	x := New()
	for i := range uint64(3 * slabCells) {
		x.Add(register(fmt.Sprint("key", i), i+1))
	}
	compactAll(x, math.MaxUint64)
	key := fmt.Sprint("key", slabCells+7)
	inBlock := func() bool {
		b := &x.cells.chunk(1).Load().block
		for i := range b.Len() {
			if b.Key(i) == key {
				return true
			}
		}
		return false
	}
	x.Remove(x.Top(key))
	if compactAll(x, math.MaxUint64); !inBlock() {
		t.Fatal("the cell is not in a block")
	}
	for n := 0; x.Purge(n, math.MaxUint64, func(_, _ *cellblock.Block) {}); n++ {
	}
	if inBlock() || x.Top(fmt.Sprint("key", slabCells+8)) == nil {
		t.Error("the block has the removed cell, or has lost another")
	}
}
