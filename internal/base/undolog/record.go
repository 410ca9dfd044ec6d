package undolog

import (
	"math"

	"github.com/meshkv/meshkv/crdt"
)

// A record is one atomic change of a replica. It has the removed cells in full, but only the
// IDs of the added cells: an added cell is either still live, or is in a later record.
type record struct {
	at      int64 // when the replica changed, in Unix milliseconds
	flags   uint64
	delay   int64    // milliseconds from the write, by its writer's clock, to at
	writer  crdt.Inc // 0 if unknown
	removed []*crdt.Cell
	added   []cellID
}

// The flags of a record.
const (
	flagStale   = 1 << iota // the replica may have been missing writes, after a restart or a partition
	flagCatchUp             // a stale replica received writes from a peer
	flagUndated             // the change may have been made at any earlier time
)

type cellID struct {
	key string
	dot crdt.Dot
}

// appendRecord appends r to b, but takes the cells from ch.
func appendRecord(b []byte, r *record, ch *crdt.Changes) []byte {
	var e crdt.Encoder
	e.Reset(b)
	e.Int(r.at)
	e.Uint(r.flags)
	e.Int(r.delay)
	e.Uint(uint64(r.writer))
	e.ArrayLen(len(ch.Removed))
	for _, c := range ch.Removed {
		e.Cell(c)
	}
	e.ArrayLen(len(ch.Added))
	for i, c := range ch.Added {
		if i < len(ch.Removed) && ch.Removed[i].Key == c.Key {
			e.Nil() // an overwrite: the key is that of the removed cell
		} else {
			e.Str(c.Key)
		}
		e.Dot(c.Dot)
	}
	return e.Bytes()
}

// decodeRecords decodes the output of consecutive calls of appendRecord.
func decodeRecords(b []byte) (records []record, err error) {
	var d crdt.Decoder
	length := func() (int, error) { return d.ArrayLen(math.MaxInt) }
	key := func() (string, error) { return d.Str(crdt.MaxKeyBytes) }
	for d.Reset(b); d.Len() > 0 && err == nil; {
		r := record{at: read(&err, d.Int), flags: read(&err, d.Uint), delay: read(&err, d.Int), writer: crdt.Inc(read(&err, d.Uint))}
		for range read(&err, length) {
			r.removed = append(r.removed, read(&err, d.Cell))
		}
		for i := range read(&err, length) {
			if err == nil && i < len(r.removed) && d.Nil() {
				r.added = append(r.added, cellID{r.removed[i].Key, read(&err, d.Dot)})
			} else {
				r.added = append(r.added, cellID{read(&err, key), read(&err, d.Dot)})
			}
		}
		records = append(records, r)
	}
	return records, err
}

// read calls decode unless *err is set already, and stores its error there.
func read[T any](err *error, decode func() (T, error)) (v T) {
	if *err == nil {
		v, *err = decode()
	}
	return v
}
