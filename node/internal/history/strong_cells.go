package history

import (
	"encoding/binary"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/crdt"
)

// In a log, an entry of a strong keyspace is a register. Its dot holds the revision that wrote it,
// and its path the fields that a cell does not have, as uvarints in the order of metadataOf.

func dotOf(e *machine.Entry) crdt.Dot { return crdt.Dot{Seq: uint64(e.Mod)} }

func metadataOf(e *machine.Entry, deadline *uint64) [7]*uint64 {
	return [...]*uint64{(*uint64)(&e.Create), &e.Version, (*uint64)(&e.Lease), (*uint64)(&e.Seq), deadline, &e.Flags, &e.LockIndex}
}

func cellOf(e *machine.Entry) *crdt.Cell {
	path, deadline := make([]byte, 0, 32), uint64(e.Deadline)
	for _, n := range metadataOf(e, &deadline) {
		path = binary.AppendUvarint(path, *n)
	}
	return &crdt.Cell{Key: e.Key, Value: e.Value, Dot: dotOf(e), HLC: e.Modified, Expires: e.Expires, Kind: crdt.KindRegister, Path: string(path)}
}

// entryOf is the inverse of cellOf.
func entryOf(c *crdt.Cell) *machine.Entry {
	e := &machine.Entry{Key: c.Key, Value: c.Value, Mod: machine.Revision(c.Dot.Seq), Modified: c.HLC, Expires: c.Expires}
	path, deadline := []byte(c.Path), uint64(0)
	for _, n := range metadataOf(e, &deadline) {
		value, size := binary.Uvarint(path)
		*n, path = value, path[max(size, 0):]
	}
	e.Deadline = int64(deadline)
	return e
}

// A strongSource is a source for one view of a strong keyspace.
type strongSource struct{ view *machine.View }

// sourceKeys is how many keys one call of strongSource.AppendCells reads.
const sourceKeys = 1024

func (s strongSource) Cells(key string) []*crdt.Cell {
	if e := s.view.Get(key); e != nil {
		return []*crdt.Cell{cellOf(e)}
	}
	return nil
}

func (s strongSource) AppendCells(cells []*crdt.Cell, prefix, from string) (_ []*crdt.Cell, next string) {
	span := machine.Prefix(prefix)
	span.Key = from
	result, _ := s.view.Range(&machine.Get{Span: span, Limit: sourceKeys + 1}) // the current revision cannot fail
	for i, e := range result.Entries {
		if i == sourceKeys {
			return cells, e.Key
		}
		cells = append(cells, cellOf(e))
	}
	return cells, ""
}

func (strongSource) Writer(crdt.Inc) string { return "" }

// Resolve returns the newest of the entries. There are several only across a gap.
func (strongSource) Resolve(cells []*crdt.Cell, _ int64) (*client.Entry, []client.Change, error) {
	var e *machine.Entry
	for _, c := range cells {
		if e == nil || c.Dot.Seq > uint64(e.Mod) {
			e = entryOf(c)
		}
	}
	if e == nil {
		return nil, nil, nil
	}
	entry := &client.Entry{
		Key: e.Key, Value: e.Value, Version: client.Version{Seq: uint64(e.Mod)}, Modified: time.UnixMilli(e.Modified.WallMs()), Ephemeral: e.Lease != 0,
	}
	if e.Expires != 0 {
		entry.Expires = time.UnixMilli(e.Expires)
	}
	put := client.Change{Verb: client.VerbPut, Key: e.Key, Value: e.Value, Expires: entry.Expires, Ephemeral: entry.Ephemeral, N: int64(e.Flags), Bound: int64(e.LockIndex)}
	return entry, []client.Change{put}, nil
}
