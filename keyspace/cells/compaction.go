package cells

import (
	"cmp"
	"math"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
)

// maxCopiesPerChange bounds the write amplification of compaction. A chunk is examined,
// and its block is rebuilt, only if at least one in this many of its cells has changed.
const maxCopiesPerChange = 8

// visitCost is the approximate cost of examining a chunk, in copies of a cell. Copying is
// dominated by the caller's work for each moved cell.
const visitCost = slabCells / 8

// firstCompacted is the lowest chunk that is compacted. Compacting chunk 0 would save little,
// and small keyspaces are spared the cost of copying cells.
const firstCompacted = 1

// CompactFilled compacts the chunks of the slab that new cells have filled since the previous
// call, regardless of the cells' age. Calling it after each write keeps a growing index
// compact, and copies the cells while they are still in the CPU cache. See Compact for moved.
func (x *Index) CompactFilled(moved func(from, to *cellblock.Block)) {
	for n := range x.cells.filled {
		x.compactChunk(n, math.MaxUint64, maxCopiesPerChange, moved)
	}
	x.cells.filled = nil
}

// Compact performs one step of a pass that reduces the index's memory use, and reports
// whether the pass is complete. The next call then starts a new pass. A step copies
// about the given number of cells.
//
// The pass copies the small registers that were written before the given
// time into blocks, one for each chunk of the slab. It rebuilds the blocks in which many
// cells have been overwritten or removed. That also undoes heap fragmentation: the Go
// runtime does not move objects, so a few surviving cells would keep the pages of all
// their deleted neighbors in memory. If before is 0, the pass only rebuilds blocks, and
// later passes ignore the cells that it skipped until their chunk changes again.
//
// For each block that it replaces, Compact calls moved with the old and the new block.
// Either may be empty. Whatever else refers to the same cells should switch to the new
// block, or the memory will not be released.
//
// Only a cell that is alone in its key is ever in a block.
func (x *Index) Compact(before crdt.HLC, cells int, moved func(from, to *cellblock.Block)) (done bool) {
	// Writes advance a rebuild of the hash table, but an idle index would keep both of
	// its arrays.
	for ; cells > 0 && x.newest.rebuildDue(); cells-- {
		x.newest.step()
	}
	for cells > 0 {
		if x.compacted = max(x.compacted+1, firstCompacted); x.compacted >= len(x.cells.changes) {
			x.compacted = 0
			return true
		}
		n := x.compacted
		if changes := int(x.cells.changes[n]); changes > 0 && changes*maxCopiesPerChange >= x.cells.refs.Used(n) {
			cells -= visitCost + x.compactChunk(n, before, maxCopiesPerChange, moved)
		}
	}
	return false
}

// Purge rebuilds the block of chunk n if it still contains a cell that has been removed, and reports
// whether there are further chunks. See Compact for the other arguments.
func (x *Index) Purge(n int, before crdt.HLC, moved func(from, to *cellblock.Block)) (more bool) {
	if n < len(x.cells.changes) && x.cells.changes[n] > 0 && x.cells.chunk(n).Load().block.Len() > 0 {
		x.compactChunk(n, before, slabCells, moved)
	}
	return n+1 < len(x.cells.changes)
}

// compactChunk replaces chunk n of the slab with a compacted chunk, unless that takes more than
// maxCopies copies for each cell that would change. It returns the number of cells that it copied.
func (x *Index) compactChunk(n int, before crdt.HLC, maxCopies int, moved func(from, to *cellblock.Block)) (copied int) {
	s, first := x.cells, ref(n*slabCells)
	old, next := s.chunk(n).Load(), new(slabChunk)
	var kept, added, recent int // cells that stay in the block, enter it now, and may enter it later
	for r := first; r < first+slabCells; r++ {
		l := s.locate(r)
		switch c := l.standalone; {
		case l.block != nil:
			kept++
			next.inBlock.Add(uint32(r))
		case c == nil || before == 0 || !cellblock.Accepts(c) || !x.Alone(c.Key):
		case c.HLC >= before:
			recent++
		default:
			added++
			next.inBlock.Add(uint32(r))
		}
	}
	if changed := added + old.block.Len() - kept; changed == 0 || changed*maxCopies < kept {
		s.changes[n] = uint16(changed + recent)
		return 0
	}
	var buf [slabCells]crdt.Cell
	cells := buf[:0]
	for r := first; r < first+slabCells; r++ {
		switch l := s.locate(r); {
		case l.block != nil:
			cells = cells[:len(cells)+1]
			l.block.View(l.i, &cells[len(cells)-1])
		case next.inBlock.Has(uint32(r)):
			cells = append(cells, *l.standalone)
		case l.standalone != nil:
			next.set(r, l.standalone)
		}
	}
	next.block = cellblock.New(cells)
	s.chunk(n).Store(next)
	s.changes[n] = uint16(recent)
	moved(cmp.Or(old.loaded, &old.block), &next.block)
	return len(cells)
}
