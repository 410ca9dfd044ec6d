package reservation

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

const (
	// blocksFormat is the first byte of a Table of blocks. Each entry is that of its [Pool], followed by
	// the block's first integer and its size in 8 bytes each.
	blocksFormat = 2
	blockBytes   = 29
	// MaxBlocks keeps a Table of blocks within the size of a value.
	MaxBlocks = 2000
)

// A Block is a reserved part of a pool.
type Block struct {
	First, Size uint64
	Remaining   time.Duration
}

type blockEntry struct {
	entry
	first, size uint64
}

// AddBlock reserves a block of a pool until the given time at least.
func (b *Builder) AddBlock(pool string, first, size uint64, until time.Time) {
	b.blocks = append(b.blocks, blockEntry{entry{Pool, hash(Pool, pool), until.Unix() + 1}, first, size})
}

// BlockTable is like [Builder.Table] for the first MaxBlocks blocks.
func (b *Builder) BlockTable(start time.Time) (t Table, end time.Time, omitted int) {
	t = appendTime(Table{blocksFormat}, start.Unix())
	var last int64
	for _, e := range b.blocks[:min(len(b.blocks), MaxBlocks)] {
		t = binary.BigEndian.AppendUint64(e.appendTo(t), e.first)
		t = binary.BigEndian.AppendUint64(t, e.size)
		last = max(last, e.until)
	}
	return t, time.Unix(last, 0), max(len(b.blocks)-MaxBlocks, 0)
}

// BlocksOf returns the blocks of a pool that the tables still reserve, in ascending order and each once.
// The function clock returns the current time for a table.
func BlocksOf(tables []Table, pool string, clock func(Table) time.Time) (blocks []Block) {
	want := hash(Pool, pool)
	for _, table := range tables {
		now := clock(table)
		for t := table.entries(blocksFormat); len(t) >= blockBytes; t = t[blockBytes:] {
			if remaining := endOf(t).Sub(now); remaining > 0 && binary.BigEndian.Uint64(t) == want {
				blocks = append(blocks, Block{binary.BigEndian.Uint64(t[entryBytes:]), binary.BigEndian.Uint64(t[entryBytes+8:]), remaining})
			}
		}
	}
	coldsort.SortFunc(blocks, func(a, b Block) int {
		return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Size, b.Size), cmp.Compare(b.Remaining, a.Remaining))
	})
	return slices.CompactFunc(blocks, func(a, b Block) bool { return a.First == b.First && a.Size == b.Size })
}
