// Package cellblock stores many small cells in a few allocations. A [crdt.Cell] takes 96
// bytes in addition to its key, path and value, mostly for string and slice headers. A
// cell in a [Block] takes 16, and the garbage collector does not track it individually.
//
// A replica's index (keyspace/cells) builds blocks from written cells, and the store from
// those that it loads. The replica's Merkle tree (gossip/reconcile) shares the blocks.
package cellblock

import (
	"math"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
)

// These limits ensure that the fields of an entry cannot overflow.
const (
	MaxCells     = 256           // maximum number of cells in a block
	MaxCellBytes = math.MaxUint8 // maximum total size of a cell's key, path and value
)

// A Block is an immutable list of cells. It is safe for concurrent use. The zero value
// is an empty block.
type Block struct {
	entries []entry
	// bases holds the distinct dots that result from clearing the lower seqBits bits of each
	// cell's sequence number. There is usually one for each writer.
	bases    []crdt.Dot
	text     string // the key and then the path of each cell
	values   []byte
	pathLens *[MaxCells]uint8 // nil if no cell has a path
	expiries *expiries        // nil if no cell has an expiry time or flags
}

// expiries holds the fields that only cells with a TTL use.
type expiries struct {
	times [MaxCells]int64
	flags [MaxCells]crdt.Flags
}

// An entry holds the fixed-size fields of a cell, and locates the others in the block. A
// cell's text and value start where those of the previous cell end.
type entry struct {
	hlc               crdt.HLC
	dot               uint32 // an index in Block.bases, followed by the lower bits of the sequence number
	textEnd, valueEnd uint16
}

const (
	seqBits = 24
	seqMask = 1<<seqBits - 1
)

// Accepts reports whether a block can store c. That is true for a small register that
// is not ephemeral.
func Accepts(c *crdt.Cell) bool {
	return c.Kind == crdt.KindRegister && c.Flags&^crdt.FlagHidesOlder == 0 && len(c.Key)+len(c.Path)+len(c.Value) <= MaxCellBytes
}

// New returns a block with copies of the given cells, in the same order. There must be
// at most MaxCells cells, and Accepts must be true for each.
func New(cells []crdt.Cell) Block {
	var textBytes, valueBytes int
	for i := range cells {
		c := &cells[i]
		if i == MaxCells || !Accepts(c) {
			panic("cellblock: bug in the caller: the cells do not fit in a block")
		}
		textBytes += len(c.Key) + len(c.Path)
		valueBytes += len(c.Value)
	}
	var text strings.Builder
	text.Grow(textBytes)
	b := Block{entries: make([]entry, len(cells)), values: make([]byte, 0, valueBytes)}
	for i := range cells {
		c := &cells[i]
		base := crdt.Dot{Inc: c.Dot.Inc, Seq: c.Dot.Seq &^ seqMask}
		n := slices.Index(b.bases, base)
		if n < 0 {
			n, b.bases = len(b.bases), append(b.bases, base)
		}
		text.WriteString(c.Key)
		if c.Path != "" {
			if b.pathLens == nil {
				b.pathLens = new([MaxCells]uint8)
			}
			b.pathLens[i] = uint8(len(c.Path))
			text.WriteString(c.Path)
		}
		if c.Expires != 0 || c.Flags != 0 {
			if b.expiries == nil {
				b.expiries = new(expiries)
			}
			b.expiries.times[i], b.expiries.flags[i] = c.Expires, c.Flags
		}
		b.values = append(b.values, c.Value...)
		b.entries[i] = entry{
			hlc: c.HLC, dot: uint32(n)<<seqBits | uint32(c.Dot.Seq&seqMask), textEnd: uint16(text.Len()), valueEnd: uint16(len(b.values)),
		}
	}
	b.text = text.String()
	return b
}

// Len returns the number of cells.
func (b *Block) Len() int { return len(b.entries) }

// Permanent reports whether no cell has an expiry time or flags.
func (b *Block) Permanent() bool { return b.expiries == nil }

// Dot returns the dot of cell i.
func (b *Block) Dot(i int) crdt.Dot {
	dot := b.entries[i].dot
	base := b.bases[dot>>seqBits]
	return crdt.Dot{Inc: base.Inc, Seq: base.Seq | uint64(dot&seqMask)}
}

// starts returns the offsets of the text and the value of cell i.
func (b *Block) starts(i int) (text, value uint16) {
	if i == 0 {
		return 0, 0
	}
	return b.entries[i-1].textEnd, b.entries[i-1].valueEnd
}

// Key returns the key of cell i. The result shares memory with the block.
func (b *Block) Key(i int) string {
	start, _ := b.starts(i)
	end := b.entries[i].textEnd
	if b.pathLens != nil {
		end -= uint16(b.pathLens[i])
	}
	return b.text[start:end]
}

// View sets *c to cell i and returns c. The key, path and value share memory with the
// block, and so keep it alive. To retain a cell for long, copy it with [crdt.Cell.Pack].
func (b *Block) View(i int, c *crdt.Cell) *crdt.Cell {
	e := &b.entries[i]
	text, value := b.starts(i)
	c.Key = b.Key(i)
	c.Path = b.text[int(text)+len(c.Key) : e.textEnd]
	c.Value = b.values[value:e.valueEnd:e.valueEnd]
	c.Dot, c.HLC, c.Expires, c.Kind, c.Flags = b.Dot(i), e.hlc, 0, crdt.KindRegister, 0
	if b.expiries != nil {
		c.Expires, c.Flags = b.expiries.times[i], b.expiries.flags[i]
	}
	return c
}

// Copy returns a copy of cell i that shares no memory with the block.
func (b *Block) Copy(i int) *crdt.Cell {
	var c crdt.Cell
	return b.View(i, &c).Pack()
}
