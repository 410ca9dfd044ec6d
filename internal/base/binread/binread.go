// Package binread reads the fields of a binary message from untrusted input.
package binread

import "encoding/binary"

// A Reader consumes fields from the front of a message. After a truncated or invalid field,
// the input is empty and every read returns zero, so the caller can check Failed once at
// the end.
type Reader struct {
	b      []byte
	failed bool
}

// New returns a reader of b.
func New(b []byte) Reader { return Reader{b: b} }

// Fail marks the message as invalid, and discards the rest of it.
func (r *Reader) Fail() { r.b, r.failed = nil, true }

// Failed reports whether a field was truncated or invalid.
func (r *Reader) Failed() bool { return r.failed }

// Len returns the number of unread bytes.
func (r *Reader) Len() int { return len(r.b) }

// Bytes reads n bytes. The result aliases the input.
func (r *Reader) Bytes(n uint64) []byte {
	if n > uint64(len(r.b)) {
		r.Fail()
		return nil
	}
	b := r.b[:n:n]
	r.b = r.b[n:]
	return b
}

// Fixed reads a big-endian number of n bytes, where n is at most 8.
func (r *Reader) Fixed(n uint64) (u uint64) {
	for _, c := range r.Bytes(n) {
		u = u<<8 | uint64(c)
	}
	return u
}

// Uvarint reads a number that [binary.AppendUvarint] has written.
func (r *Reader) Uvarint() uint64 {
	u, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.Fail()
		return 0
	}
	r.b = r.b[n:]
	return u
}
