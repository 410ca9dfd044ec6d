package undolog

import (
	"encoding/binary"
	"errors"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/binread"
)

// A record is a change of a replica by one author. It has the removed cells in full, but only the
// IDs of the added cells: an added cell is either still live, or is in a later record.
type record struct {
	at       int64 // when the replica changed, in Unix milliseconds
	flags    uint64
	delay    int64    // milliseconds from the write, by its writer's clock, to at
	revision uint64   // 0 in an eventual keyspace
	writer   crdt.Inc // 0 if unknown
	author   author.Author
	removed  []*crdt.Cell
	added    []cellID
}

// The flags of a record.
const (
	flagStale   = 1 << iota // the replica may have been missing writes, after a restart or a partition
	flagCatchUp             // a stale replica received writes from a peer
	flagUndated             // the change may have been made at any earlier time
	flagAuthor              // only when encoded: the writer and author differ from the previous record's
)

type cellID struct {
	key string
	dot crdt.Dot
}

// cellOverhead estimates the memory of a cell or a record, apart from its strings.
const cellOverhead = 128

func sizeOf(c *crdt.Cell) int { return cellOverhead + len(c.Key) + len(c.Path) + len(c.Value) }

// placeholder returns the cell that replaces c when its value is erased.
func placeholder(c *crdt.Cell) *crdt.Cell { return &crdt.Cell{Key: c.Key, Dot: c.Dot, HLC: c.HLC} }

// Erased reports whether c stands for a cell whose value was erased; see [Log.EraseCells].
func Erased(c *crdt.Cell) bool { return c.Kind == 0 }

// previous holds the fields that were coded last. To keep the history smaller than the write-ahead
// log, the next fields are coded as differences from them.
type previous struct {
	at       int64
	revision uint64
	writer   crdt.Inc
	author   author.Author
	key      string
	inc      crdt.Inc
	hlc      crdt.HLC
}

// An encoder appends records to b. Numbers are varints, and strings have a length prefix.
type encoder struct {
	b    []byte
	last previous
}

func (e *encoder) uint(n uint64) { e.b = binary.AppendUvarint(e.b, n) }
func (e *encoder) int(n int64)   { e.b = binary.AppendVarint(e.b, n) }

func (e *encoder) string(s string) {
	e.uint(uint64(len(s)))
	e.b = append(e.b, s...)
}

func (e *encoder) record(r *record) {
	if r.writer == e.last.writer && r.author == e.last.author {
		e.uint(r.flags)
	} else {
		e.uint(r.flags | flagAuthor)
		e.uint(uint64(r.writer))
		e.string(r.author.Client)
		e.string(r.author.Node)
	}
	e.int(r.at - e.last.at)
	e.int(r.delay)
	e.int(int64(r.revision - e.last.revision))
	e.last.at, e.last.revision, e.last.writer, e.last.author = r.at, r.revision, r.writer, r.author
	e.cells(r.removed)
	e.uint(uint64(len(r.added)))
	for _, id := range r.added {
		e.id(id)
	}
}

func (e *encoder) cells(cells []*crdt.Cell) {
	e.uint(uint64(len(cells)))
	for _, c := range cells {
		e.id(cellID{c.Key, c.Dot})
		e.int(int64(c.HLC - e.last.hlc))
		e.last.hlc = c.HLC
		e.int(c.Expires)
		e.uint(uint64(c.Kind) | uint64(c.Flags)<<8)
		e.string(c.Path)
		e.uint(uint64(len(c.Value)))
		e.b = append(e.b, c.Value...)
	}
}

func (e *encoder) id(id cellID) {
	shared := 0
	for shared < min(len(id.key), len(e.last.key)) && id.key[shared] == e.last.key[shared] {
		shared++
	}
	e.uint(uint64(shared))
	e.string(id.key[shared:])
	e.uint(uint64(id.dot.Inc ^ e.last.inc))
	e.uint(id.dot.Seq)
	e.last.key, e.last.inc = id.key, id.dot.Inc
}

var errMalformed = errors.New("malformed record")

// A decoder reads the output of an encoder. The values of its cells alias the input.
type decoder struct {
	binread.Reader
	last previous
}

func (d *decoder) int() int64 {
	n := d.Uvarint()
	return int64(n>>1) ^ -int64(n&1)
}

// count reads the length of a list, whose elements take at least a byte each.
func (d *decoder) count() int {
	n := d.Uvarint()
	if n > uint64(d.Len()) {
		d.Fail()
		return 0
	}
	return int(n)
}

func (d *decoder) bytes() []byte { return d.Bytes(d.Uvarint()) }

func (d *decoder) record() record {
	flags := d.Uvarint()
	if flags&flagAuthor != 0 {
		d.last.writer = crdt.Inc(d.Uvarint())
		d.last.author = author.Author{Client: string(d.bytes()), Node: string(d.bytes())}
	}
	d.last.at += d.int()
	r := record{at: d.last.at, flags: flags &^ flagAuthor, delay: d.int(), writer: d.last.writer, author: d.last.author}
	d.last.revision += uint64(d.int())
	r.revision, r.removed = d.last.revision, d.cells()
	for n := d.count(); n > 0 && !d.Failed(); n-- {
		r.added = append(r.added, d.id())
	}
	return r
}

func (d *decoder) cells() (cells []*crdt.Cell) {
	for n := d.count(); n > 0 && !d.Failed(); n-- {
		id := d.id()
		d.last.hlc += crdt.HLC(d.int())
		expires, bits := d.int(), d.Uvarint()
		cells = append(cells, &crdt.Cell{
			Key: id.key, Dot: id.dot, HLC: d.last.hlc, Expires: expires, Kind: crdt.Kind(bits), Flags: crdt.Flags(bits >> 8),
			Path: string(d.bytes()), Value: d.bytes(),
		})
	}
	return cells
}

func (d *decoder) id() cellID {
	shared, rest := d.Uvarint(), d.bytes()
	if shared > uint64(len(d.last.key)) {
		d.Fail()
		return cellID{}
	}
	d.last.key = d.last.key[:shared] + string(rest)
	d.last.inc ^= crdt.Inc(d.Uvarint())
	return cellID{d.last.key, crdt.Dot{Inc: d.last.inc, Seq: d.Uvarint()}}
}

// byKey splits r into one record for each key that matches, in the order of first appearance.
func (r *record) byKey(match func(string) bool, visit func(key string, part *record)) {
	if key, ok := r.onlyKey(); ok {
		if match(key) {
			visit(key, r)
		}
		return
	}
	var keys []string
	parts := make(map[string]*record)
	partOf := func(key string) *record {
		if parts[key] == nil {
			part := *r
			part.removed, part.added = nil, nil
			keys, parts[key] = append(keys, key), &part
		}
		return parts[key]
	}
	for _, c := range r.removed {
		if match(c.Key) {
			part := partOf(c.Key)
			part.removed = append(part.removed, c)
		}
	}
	for _, id := range r.added {
		if match(id.key) {
			part := partOf(id.key)
			part.added = append(part.added, id)
		}
	}
	for _, key := range keys {
		visit(key, parts[key])
	}
}

// onlyKey returns the key of a record that writes, overwrites or deletes a single cell.
func (r *record) onlyKey() (key string, ok bool) {
	switch {
	case len(r.removed) == 1 && len(r.added) <= 1:
		return r.removed[0].Key, len(r.added) == 0 || r.added[0].key == r.removed[0].Key
	case len(r.removed) == 0 && len(r.added) == 1:
		return r.added[0].key, true
	}
	return "", false
}

func (r *record) empty() bool { return len(r.removed)+len(r.added) == 0 }

// size estimates the memory of r.
func (r *record) size() int {
	n := cellOverhead
	for _, c := range r.removed {
		n += sizeOf(c)
	}
	for _, id := range r.added {
		n += cellOverhead/4 + len(id.key)
	}
	return n
}

// erase replaces the removed cells for which erased is true, and reports whether there were any.
func (r *record) erase(erased func(*crdt.Cell) bool) (found bool) {
	for i, c := range r.removed {
		if !Erased(c) && erased(c) {
			r.removed[i], found = placeholder(c), true
		}
	}
	return found
}

func anyKey(string) bool { return true }
