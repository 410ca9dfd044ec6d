package machine

import (
	"encoding"

	"github.com/meshkv/meshkv/crdt"
)

// A coder either encodes or decodes, through pointers to a structure's fields. One
// function per structure therefore describes both directions, and its validation
// applies to both. After the first error, a coder decodes nothing more, so callers
// check err once at the end. As in crdt.Decoder, lengths are checked before anything is
// allocated.
//
// Unlike in the formats of eventual keyspaces, unknown fields are an error: a replica
// that skipped a field would diverge from a replica that applies the field.
type coder struct {
	*crdt.Encoder // nil when decoding
	d             crdt.Decoder
	err           error
	level         uint64 // the minimum feature level (format version) that the command requires of the keyspace
	// ops counts the compares and operations seen so far in a transaction, and depth is
	// the current nesting depth.
	ops, depth int
}

func newReader(b []byte) *coder {
	c := &coder{}
	c.d.Reset(b)
	return c
}

// newWriter returns a coder that appends to b.
func newWriter(b []byte) *coder {
	c := &coder{Encoder: crdt.NewEncoder()}
	c.Reset(b)
	return c
}

func (c *coder) fail(err error) {
	if c.err == nil {
		c.err = err
	}
}

// check records ErrMalformed if ok is false.
func (c *coder) check(ok bool) {
	if !ok {
		c.fail(ErrMalformed)
	}
}

// end records ErrMalformed if there is unread input.
func (c *coder) end() { c.check(c.d.Len() == 0) }

func (c *coder) uint(all ...*uint64) {
	for _, p := range all {
		if c.Encoder != nil {
			c.Uint(*p)
		} else if c.err == nil {
			u, err := c.d.Uint()
			*p = u
			c.check(err == nil)
		}
	}
}

func (c *coder) bool(all ...*bool) {
	for _, p := range all {
		if c.Encoder != nil {
			c.Bool(*p)
		} else if c.err == nil {
			b, err := c.d.Bool()
			*p = b
			c.check(err == nil)
		}
	}
}

func (c *coder) str(p *string, limit int) {
	if c.Encoder != nil {
		c.Str(*p)
		c.check(len(*p) <= limit)
	} else if c.err == nil {
		s, err := c.d.Str(limit)
		*p = s
		c.check(err == nil)
	}
}

// name encodes or decodes a lock or pool name of 1 to MaxKey bytes.
func (c *coder) name(p *string) {
	c.str(p, MaxKey)
	c.check(*p != "")
}

// bin encodes or decodes a byte slice of at most limit bytes. A decoded slice is a
// copy, and is never nil.
func (c *coder) bin(p *[]byte, limit int) {
	if c.Encoder != nil {
		c.Bin(*p)
		c.check(len(*p) <= limit)
	} else if c.err == nil {
		b, err := c.d.Bin(limit)
		*p = b
		c.check(err == nil)
	}
}

// array encodes the header of an array of n values, or decodes one, and returns the
// array's length. It returns 0 after a decoding error.
func (c *coder) array(n, limit int) int {
	if c.Encoder != nil {
		c.ArrayLen(n)
		c.check(n <= limit)
		return n
	}
	if c.err != nil {
		return 0
	}
	n, err := c.d.ArrayLen(limit)
	c.check(err == nil)
	return n
}

// fields encodes or decodes the header of a structure with n fields, followed by its
// leading integer fields, nums.
func (c *coder) fields(n int, nums ...*uint64) {
	c.check(c.array(n, n) == n)
	c.uint(nums...)
}

// extensible is like fields for a structure of n fields that ProgramLevel extends by extra
// optional ones. When encoding, extended says whether the structure needs them. The result
// says whether they follow.
func (c *coder) extensible(n, extra int, extended bool) bool {
	count := n
	if extended {
		count += extra
	}
	count = c.array(count, n+extra)
	c.check(count == n || count == n+extra)
	return count > n
}

// int encodes or decodes signed integers, in two's complement.
func (c *coder) int(all ...*int64) {
	for _, p := range all {
		u := uint64(*p)
		if c.uint(&u); c.Encoder == nil {
			*p = int64(u)
		}
	}
}

// embedded encodes or decodes a value that has its own encoding, as a byte string of at most
// limit bytes.
func (c *coder) embedded(v interface {
	encoding.BinaryAppender
	encoding.BinaryUnmarshaler
}, limit int) {
	if c.Encoder != nil {
		b, err := v.AppendBinary(nil)
		if c.check(err == nil); len(b) > limit {
			c.fail(ErrTooLarge)
		}
		c.Bin(b)
		return
	}
	var b []byte
	if c.bin(&b, limit); c.err == nil {
		c.check(v.UnmarshalBinary(b) == nil)
	}
}

// present encodes or decodes the nil marker of an optional value, and reports whether
// the value follows. When encoding, the argument is true if there is a value. When
// decoding, the argument is ignored.
func (c *coder) present(is bool) bool {
	if c.Encoder == nil {
		return c.err == nil && !c.d.Nil()
	}
	if !is {
		c.Nil()
	}
	return is
}

// ensureSlice returns *s. If *s is empty, as it is when decoding, ensureSlice first
// allocates n elements.
func ensureSlice[T any](s *[]T, n int) []T {
	if len(*s) == 0 && n > 0 {
		*s = make([]T, n)
	}
	return *s
}
