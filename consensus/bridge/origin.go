package bridge

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/crdt"
)

// ErrMalformed means that a CRDT cell (one stored value) does not encode an entry of a
// strong keyspace.
var ErrMalformed = errors.New("cell does not encode a strong keyspace entry")

// Origin returns the writer ID (a crdt.Inc) under which a strong keyspace's changes are
// sent to its read-only replicas. The ID is a hash of the cluster ID and the keyspace's
// name, generation and epoch, so all nodes derive the same value.
//
// An ordinary writer ID contains the start time of its process. That time is checked
// against the local clock, and writers that started before a cutoff (the birth horizon)
// count as retired. This ID contains no time, so neither rule applies to it.
func Origin(cluster, name string, gen, epoch uint64) crdt.Inc {
	b := binary.BigEndian.AppendUint64(nil, gen)
	b = binary.BigEndian.AppendUint64(b, epoch)
	b = append(append(append(b, cluster...), 0), name...)
	// Avoid 0, which means "no writer", and MaxUint64, which a crdt.Clock cannot hold.
	return crdt.Inc(1 + xxhash.Sum64(b)%(math.MaxUint64-1))
}

// Op converts a state machine change to the CRDT operation that read-only replicas
// apply. The operation shares memory with c.
func Op(origin crdt.Inc, c *machine.Change) *crdt.Op {
	dot := crdt.Dot{Inc: origin, Seq: uint64(c.Seq)}
	op := &crdt.Op{Dot: dot, Key: c.Key(), HLC: c.Modified}
	if c.Prev != nil {
		seq := uint64(c.Prev.Seq)
		op.Removes = crdt.Dots{{Inc: origin, Lo: seq, Hi: seq}}
	}
	if c.Next != nil {
		op.Cell = Cell(origin, c.Next)
	}
	return op
}

// Ops converts changes to ops, preserving their order.
func Ops(origin crdt.Inc, changes []*machine.Change) []*crdt.Op {
	ops := make([]*crdt.Op, len(changes))
	for i, c := range changes {
		ops[i] = Op(origin, c)
	}
	return ops
}

// Cell converts a state machine entry to a CRDT cell, the form in which read-only
// replicas store a value. The cell shares memory with e.
func Cell(origin crdt.Inc, e *machine.Entry) *crdt.Cell {
	var buf [7 * binary.MaxVarintLen64]byte
	b := buf[:0]
	for _, u := range [...]uint64{uint64(e.Create), uint64(e.Mod), e.Version, uint64(e.Lease)} {
		b = binary.AppendUvarint(b, u)
	}
	if e.Expires != 0 || e.Flags != 0 || e.LockIndex != 0 { // only in keyspaces at machine.ProgramLevel
		for _, u := range [...]uint64{uint64(e.Expires), e.Flags, e.LockIndex} {
			b = binary.AppendUvarint(b, u)
		}
	}
	return &crdt.Cell{
		Key: e.Key, Value: e.Value, Path: string(b), Kind: crdt.KindRegister,
		Dot: crdt.Dot{Inc: origin, Seq: uint64(e.Seq)}, HLC: e.Modified,
	}
}

// Entry is the inverse of Cell, except that it leaves Deadline 0. The entry shares memory
// with c. The error matches ErrMalformed.
func Entry(c *crdt.Cell) (machine.Entry, error) {
	e := machine.Entry{Key: c.Key, Value: c.Value, Seq: machine.Seq(c.Dot.Seq), Modified: c.HLC}
	rest := c.Path
	var err error
	number := func() uint64 {
		u, n := uvarint(rest)
		if n <= 0 {
			rest, err = "", ErrMalformed
			return 0
		}
		rest = rest[n:]
		return u
	}
	e.Create, e.Mod, e.Version, e.Lease = machine.Revision(number()), machine.Revision(number()), number(), machine.LeaseID(number())
	if rest != "" {
		e.Expires, e.Flags, e.LockIndex = int64(number()), number(), number()
	}
	if err != nil || rest != "" || c.Kind != crdt.KindRegister {
		return machine.Entry{}, ErrMalformed
	}
	return e, nil
}

// uvarint is like binary.Uvarint, but reads from a string.
func uvarint(s string) (u uint64, n int) {
	var buf [binary.MaxVarintLen64]byte
	return binary.Uvarint(buf[:copy(buf[:], s)])
}
