package gossip

import (
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
	"github.com/meshkv/meshkv/internal/base/container/fifo"
)

// A ringEntry is one op in the ring. The entry holds copies of the op's fields that
// lookup and eviction need, because reading those fields from an old op and its cell
// would cost two more CPU cache misses.
type ringEntry struct {
	dot    crdt.Dot
	covers bool   // the op stands for further writes besides its own (op.Covers is not empty)
	cells  uint16 // number of cells in a batch; 1 for other ops
	bytes  int32  // approximate encoded size of op
	at     int64
	op     *crdt.Op
}

// A ring buffers the recent ops of all writers, oldest first, so that they can be
// resent to a peer that missed them (GRAFT). It is limited by Limits.RingOps, RingBytes
// and RingAge.
type ring struct {
	ops   fifo.Queue[ringEntry]
	cells int
	bytes int

	maxOps, maxBytes int // a batch counts as one op per cell
	maxAge           time.Duration
}

func (g *ring) at(i int) *ringEntry { return g.ops.At(i) }

// push appends op and evicts the oldest ops until the ring is within its limits.
func (g *ring) push(nowNs int64, op *crdt.Op) {
	bytes, cells := outbox.OpBytes(op), 1+len(op.More)
	for g.cells+cells > g.maxOps && g.ops.Len() > 0 {
		g.drop()
	}
	g.ops.Push(ringEntry{dot: op.Dot, covers: len(op.Covers) > 0, cells: uint16(cells), bytes: int32(bytes), at: nowNs, op: op})
	g.cells += cells
	g.bytes += bytes
	for g.bytes > g.maxBytes && g.ops.Len() > 0 {
		g.drop()
	}
}

// drop evicts the oldest op.
func (g *ring) drop() {
	g.cells -= int(g.at(0).cells)
	g.bytes -= int(g.at(0).bytes)
	g.ops.Drop()
}

// expire evicts the ops that are older than maxAge.
func (g *ring) expire(nowNs int64) {
	for g.ops.Len() > 0 && nowNs-g.at(0).at > int64(g.maxAge) {
		g.drop()
	}
}

// find looks up the ops with the dots in wanted, and appends them to the slice ops,
// oldest first. It also returns the wanted dots for which it found no op. It scans the
// ring once and never enumerates a range of dots, so a request for a huge range costs
// no more than a request for a small one.
func (g *ring) find(wanted crdt.Dots, ops []*crdt.Op) (found []*crdt.Op, missing crdt.Dots) {
	var served []crdt.Span
	for i := range g.ops.Len() {
		s := g.at(i)
		if !wanted.Contains(s.dot) && !(s.covers && dotset.Overlap(wanted, s.op.Covers)) {
			continue
		}
		ops = append(ops, s.op)
		served = append(served, crdt.Span{Inc: s.dot.Inc, Lo: s.dot.Seq, Hi: s.dot.Seq})
		served = append(served, s.op.Covers...)
	}
	return ops, dotset.Minus(wanted, dotset.Of(served))
}

// reset empties the ring.
func (g *ring) reset() {
	g.ops.Reset()
	g.cells, g.bytes = 0, 0
}
