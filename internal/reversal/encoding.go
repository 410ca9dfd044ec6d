package reversal

import (
	"encoding/binary"
	"slices"
)

// format is the first byte of each record.
const format = 1

// AppendReverted appends the record of reverted adds.
func AppendReverted(b []byte, s Set) []byte { return s.append(append(b, format)) }

// DecodeReverted is the inverse of [AppendReverted]. It reports false for malformed input.
func DecodeReverted(b []byte) (Set, bool) {
	d := newDecoder(b)
	s := d.set()
	return s, d.done()
}

// Append appends the record of c.
func (c *Checkpoint) Append(b []byte) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(append(b, format), uint64(c.Value)), c.AsOf[0])
	b = binary.AppendUvarint(b, c.AsOf[1])
	return c.Adds.append(c.Seen.append(b))
}

// DecodeCheckpoint is the inverse of [Checkpoint.Append]. It reports false for malformed input.
func DecodeCheckpoint(b []byte) (Checkpoint, bool) {
	d := newDecoder(b)
	c := Checkpoint{Value: int64(d.next()), AsOf: Age{d.next(), d.next()}, Seen: d.set(), Adds: d.set()}
	return c, d.done()
}

// append writes the number of series, and for each its ID and both halves. A half is the number of
// its spans, and for each the gap before it and its length. All numbers are uvarints.
func (s Set) append(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	for _, series := range s.sortedSeries() {
		b = binary.AppendUvarint(binary.AppendUvarint(b, series.Inc), series.Seq)
		for _, half := range s[series] {
			b = binary.AppendUvarint(b, uint64(len(half)))
			var end uint64
			for _, sp := range half {
				b = binary.AppendUvarint(binary.AppendUvarint(b, sp.from-end), sp.to-sp.from)
				end = sp.to
			}
		}
	}
	return b
}

// A decoder returns zeros once it has met malformed input.
type decoder struct {
	b      []byte
	failed bool
	all    spans // the memory of the decoded spans
}

func newDecoder(b []byte) *decoder {
	d := &decoder{b: b}
	d.require(d.next() == format)
	return d
}

func (d *decoder) require(condition bool) {
	if !condition {
		d.b, d.failed = nil, true
	}
}

func (d *decoder) done() bool { return !d.failed && len(d.b) == 0 }

func (d *decoder) next() uint64 {
	u, size := binary.Uvarint(d.b)
	d.b = d.b[max(size, 0):]
	d.require(size > 0)
	return u
}

func (d *decoder) set() Set {
	n := d.next()
	s := make(Set, min(n, uint64(len(d.b))))
	for ; n > 0 && !d.failed; n-- {
		s.put(Series{d.next(), d.next()}, positions{d.spans(), d.spans()})
	}
	return s
}

func (d *decoder) spans() spans {
	first, end := len(d.all), uint64(0)
	for n := d.next(); n > 0 && !d.failed; n-- {
		from := end + d.next()
		to := from + d.next()
		d.require(from < to && (end < from || len(d.all) == first))
		d.all, end = append(d.all, span{from, to}), to
	}
	if len(d.all) == first {
		return nil
	}
	return slices.Clip(d.all[first:])
}
