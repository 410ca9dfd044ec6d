package reconcile

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/container/slots"
	"github.com/meshkv/meshkv/internal/model/cellblock"
)

// A ref identifies a cell in a slab. For a standalone cell, it is the index of a slot
// that points to the cell. For a cell in a block, it has the bit inBlock set, and the
// other bits hold the block's number and the cell's position in the block. 31 bits are
// enough, because two billion cells would take half a terabyte.
type ref uint32

const inBlock ref = 1 << 31

func blockRef(number, i int) ref { return inBlock | ref(number*cellblock.MaxCells+i) }

// block is the inverse of blockRef.
func (r ref) block() (number, i int) {
	return int(r &^ inBlock / cellblock.MaxCells), int(r % cellblock.MaxCells)
}

// A slab maps integer refs to the cells of a trie, so that the trie's leaves contain no
// pointers. That speeds up garbage collection: the collector finds the cell pointers in
// the slab instead, where cells allocated at about the same time are adjacent.
//
// Freed refs are reused, and unused chunks and blocks are released. A snapshot has only
// the fields chunks and blocks. Memory shared with a snapshot is copied on write.
type slab struct {
	chunks []slabChunk
	blocks []*cellblock.Block // by number; nil if the number is unused
	// epoch is the trie's snapshot counter at the time chunks and blocks were last
	// copied. If the counter has advanced since, a snapshot shares them, and they must
	// be copied before they are modified.
	epoch uint64

	slots      slots.Allocator
	blockRefs  []int32 // reference count of each block
	freeBlocks []int32 // unused block numbers
}

type slabChunk struct {
	cells *[slabCells]*crdt.Cell // nil if the chunk is unused
	// epoch is the trie's snapshot counter at the time cells was allocated. If the
	// counter has advanced since, a snapshot shares cells, and it must be copied before
	// it is modified.
	epoch uint64
}

const slabCells = slots.ChunkSize

// snapshot returns a read-only copy of s. The caller must advance its epoch.
func (s *slab) snapshot() slab { return slab{chunks: s.chunks, blocks: s.blocks} }

// own makes s.chunks and s.blocks writable.
func (s *slab) own(epoch uint64) {
	if s.epoch != epoch {
		s.epoch, s.chunks, s.blocks = epoch, slices.Clone(s.chunks), slices.Clone(s.blocks)
	}
}

func (s *slab) standalone(r ref) *crdt.Cell { return s.chunks[r/slabCells].cells[r%slabCells] }

// peek returns the cell with ref r. For a cell in a block, it fills and returns buf.
func (s *slab) peek(r ref, buf *crdt.Cell) *crdt.Cell {
	if r&inBlock == 0 {
		return s.standalone(r)
	}
	number, i := r.block()
	return s.blocks[number].View(i, buf)
}

// get is like peek, but allocates the buffer if it needs one.
func (s *slab) get(r ref) *crdt.Cell {
	if r&inBlock == 0 {
		return s.standalone(r)
	}
	return s.peek(r, new(crdt.Cell))
}

// dot returns the dot of the cell with ref r.
func (s *slab) dot(r ref) crdt.Dot {
	if r&inBlock == 0 {
		return s.standalone(r).Dot
	}
	number, i := r.block()
	return s.blocks[number].Dot(i)
}

// key returns the key of the cell with ref r.
func (s *slab) key(r ref) string {
	if r&inBlock == 0 {
		return s.standalone(r).Key
	}
	number, i := r.block()
	return s.blocks[number].Key(i)
}

// isIn reports whether r refers to a cell of b.
func (s *slab) isIn(r ref, b *cellblock.Block) bool {
	number, _ := r.block()
	return r&inBlock != 0 && s.blocks[number] == b
}

// put stores c as a standalone cell, and returns its ref.
func (s *slab) put(epoch uint64, c *crdt.Cell) ref {
	r := ref(s.slots.Alloc())
	s.set(epoch, r, c)
	return r
}

// replace stores c in place of the cell with ref r, and returns the ref of c.
func (s *slab) replace(epoch uint64, r ref, c *crdt.Cell) ref {
	if r&inBlock != 0 {
		s.drop(epoch, r)
		return s.put(epoch, c)
	}
	s.set(epoch, r, c)
	return r
}

// set stores c in the slot r, first copying any memory that is shared with a snapshot.
func (s *slab) set(epoch uint64, r ref, c *crdt.Cell) {
	s.own(epoch)
	if int(r/slabCells) == len(s.chunks) {
		s.chunks = append(s.chunks, slabChunk{})
	}
	chunk := &s.chunks[r/slabCells]
	if chunk.cells == nil {
		*chunk = slabChunk{new([slabCells]*crdt.Cell), epoch}
	} else if chunk.epoch != epoch {
		copied := *chunk.cells
		*chunk = slabChunk{&copied, epoch}
	}
	chunk.cells[r%slabCells] = c
}

// addBlock stores b, which must not be empty, and returns its number. The refs of all
// its cells are then in use. The block is released when the last of them is dropped.
func (s *slab) addBlock(epoch uint64, b *cellblock.Block) (number int) {
	s.own(epoch)
	if n := len(s.freeBlocks); n > 0 {
		number, s.freeBlocks = int(s.freeBlocks[n-1]), s.freeBlocks[:n-1]
	} else {
		number = len(s.blocks)
		s.blocks, s.blockRefs = append(s.blocks, nil), append(s.blockRefs, 0)
	}
	s.blocks[number], s.blockRefs[number] = b, int32(b.Len())
	return number
}

// drop frees r.
func (s *slab) drop(epoch uint64, r ref) {
	if r&inBlock == 0 {
		s.set(epoch, r, nil)
		if n, ok := s.slots.Free(uint32(r)); ok {
			s.chunks[n] = slabChunk{}
		}
		return
	}
	number, _ := r.block()
	if s.blockRefs[number]--; s.blockRefs[number] == 0 {
		s.own(epoch)
		s.blocks[number] = nil
		s.freeBlocks = append(s.freeBlocks, int32(number))
	}
}
