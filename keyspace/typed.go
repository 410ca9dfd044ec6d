package keyspace

import (
	"encoding/binary"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/keyspace/cells"
)

// A key of any type other than a register consists of many cells. The change feed, List
// and watches need a single cell per key, so they use a synthetic "summary cell". It
// has the key, kind and HLC of the newest visible cell, and the key's expiry. It reuses
// two other fields:
//   - Dot holds a hash of the dots of all visible cells, which serves as the key's
//     version.
//   - Path holds the ID of the writer of the newest cell.

// summaryOf returns a single cell that represents the current value of c's key. If c is
// nil or a plain value (register), that is c itself, or a copy if its expiry has been
// changed. Otherwise it is a synthetic summary cell, as described above.
func (k *Keyspace) summaryOf(c *crdt.Cell) *crdt.Cell {
	if c == nil || c.Kind == crdt.KindRegister {
		return k.summary(c, cells.Sum{})
	}
	return k.summary(c, k.index.Family(c.Key).Sum().Minus(k.lifetimes.hiddenSums.Get(c.Key)))
}

// summary is summaryOf for a key whose newest visible cell is c and whose visible dots
// hash to sum.
func (k *Keyspace) summary(c *crdt.Cell, sum cells.Sum) *crdt.Cell {
	if c == nil {
		return nil
	}
	if c.Kind == crdt.KindRegister {
		return k.withDeadline(c)
	}
	expires := k.resolutions.get(c.Key).KeyDeadline(c)
	dot := crdt.Dot{Inc: crdt.Inc(max(sum[0], 1)), Seq: max(sum[1], 1)}
	if t := k.lastSummary; t != nil && t.Dot == dot && t.HLC == c.HLC && t.Expires == expires && t.Kind == c.Kind && t.Key == c.Key && writerOf(t) == c.Dot.Inc {
		return t // reuse the cached cell: a key's last published value is usually the old value of its next change
	}
	var writer [8]byte
	binary.BigEndian.PutUint64(writer[:], uint64(c.Dot.Inc))
	return crdt.Cell{ // Pack copies the strings, so that the change log does not keep c alive
		Key: c.Key, Kind: c.Kind, HLC: c.HLC, Dot: dot, Expires: expires, Path: string(writer[:]),
	}.Pack()
}

// summaryOfOne returns the summary of a key whose only cell is c.
func (k *Keyspace) summaryOfOne(c *crdt.Cell) *crdt.Cell {
	if c.Kind == crdt.KindRegister {
		return c
	}
	return k.summary(c, cells.SumOf(c.Dot))
}

// writerOf returns the incarnation that wrote the newest of the cells behind a summary
// cell.
func writerOf(summary *crdt.Cell) crdt.Inc {
	return crdt.Inc(binary.BigEndian.Uint64([]byte(summary.Path)))
}

// typedEntry converts a summary cell to its user-facing form.
func (k *Keyspace) typedEntry(s *crdt.Cell) client.Entry {
	return client.Entry{
		Key:      s.Key,
		Type:     typeOf(s.Kind),
		Version:  client.Version{Inc: uint64(s.Dot.Inc), Seq: s.Dot.Seq},
		Origin:   k.writerName(writerOf(s)),
		Modified: time.UnixMilli(s.HLC.WallMs()),
		Expires:  timeOf(s.Expires),
	}
}

// typeOf converts a cell kind to its user-facing type.
func typeOf(kind crdt.Kind) client.Type {
	switch kind {
	case crdt.KindSet:
		return client.TypeSet
	case crdt.KindMap:
		return client.TypeMap
	case crdt.KindCounter:
		return client.TypeCounter
	case crdt.KindFlag:
		return client.TypeFlag
	case crdt.KindInverseFlag:
		return client.TypeInverseFlag
	case crdt.KindLog:
		return client.TypeLog
	case crdt.KindBounded:
		return client.TypeBounded
	}
	return client.TypeRegister
}

// wrongType returns the error for a register operation on a key of another kind.
func wrongType(kind crdt.Kind) error {
	return client.WrongType(typeOf(kind), client.TypeRegister)
}
