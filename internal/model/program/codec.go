package program

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

// Programs and outcomes have one encoding, which the Raft log, snapshots and the native
// protocol share. It is a sequence of varints and length-prefixed byte strings in a fixed
// order. It has no optional fields, because a replica that ignored a field would diverge.

// AppendBinary appends the encoded program to b. It returns the same errors as Check.
func (p *Program) AppendBinary(b []byte) ([]byte, error) {
	if err := p.Check(); err != nil {
		return b, err
	}
	c := coder{b: b}
	c.program(p)
	return c.b, nil
}

// UnmarshalBinary decodes and checks a program, without retaining b. The error matches
// ErrInvalid or ErrTooLarge.
func (p *Program) UnmarshalBinary(b []byte) error {
	*p = Program{}
	c := coder{b: b, decode: true}
	if c.program(p); c.failed || len(c.b) > 0 {
		return errMalformed
	}
	return p.Check()
}

// AppendBinary appends the encoded outcome to b. It never fails.
func (o *Outcome) AppendBinary(b []byte) ([]byte, error) {
	c := coder{b: b}
	c.outcome(o)
	return c.b, nil
}

// UnmarshalBinary decodes an outcome without retaining b. The error matches ErrInvalid.
func (o *Outcome) UnmarshalBinary(b []byte) error {
	*o = Outcome{}
	c := coder{b: b, decode: true}
	if c.outcome(o); c.failed || len(c.b) > 0 {
		return errMalformed
	}
	return nil
}

var errMalformed = fmt.Errorf("%w: malformed encoding", ErrInvalid)

// A coder either encodes or decodes, through pointers to a structure's fields.
type coder struct {
	b      []byte // the output, or the unread input
	decode bool
	failed bool
}

func (c *coder) program(p *Program) {
	for i := range length(c, &p.Guards, 3) {
		g := &p.Guards[i]
		text(c, &g.Key)
		text(c, &g.End)
		unsigned(c, &g.Since)
	}
	for i := range length(c, &p.Steps, 17) {
		c.step(&p.Steps[i])
	}
}

func (c *coder) step(s *Step) {
	unsigned(c, &s.Op)
	text(c, &s.Key)
	text(c, &s.End)
	text(c, &s.Value)
	unsigned(c, &s.If)
	unsigned(c, &s.When)
	unsigned(c, &s.Return)
	unsigned(c, &s.Expiry.Kind)
	c.signed(&s.Expiry.Millis)
	c.signed(&s.N)
	for _, n := range [...]*uint64{&s.Limit, &s.Mod, &s.Session, &s.Flags, &s.LockIndex, &s.Skip} {
		unsigned(c, n)
	}
	c.bools(&s.KeepSession, &s.NoValues, &s.Must)
}

func (c *coder) outcome(o *Outcome) {
	c.bools(&o.Conflict, &o.Aborted)
	c.signed(&o.Now)
	for i := range length(c, &o.Results, 4) {
		r := &o.Results[i]
		unsigned(c, &r.Status)
		c.signed(&r.N)
		c.bools(&r.More)
		for j := range length(c, &r.Entries, 8) {
			e := &r.Entries[j]
			text(c, &e.Key)
			text(c, &e.Value)
			c.signed(&e.Expires)
			for _, n := range [...]*uint64{&e.Create, &e.Mod, &e.Session, &e.Flags, &e.LockIndex} {
				unsigned(c, n)
			}
		}
	}
}

// fail discards the remaining input, so that nothing more is decoded.
func (c *coder) fail() { c.b, c.failed = nil, true }

func unsigned[T ~uint8 | ~uint64](c *coder, v *T) {
	if !c.decode {
		c.b = binary.AppendUvarint(c.b, uint64(*v))
		return
	}
	u, n := binary.Uvarint(c.b)
	if n <= 0 || u > uint64(^T(0)) {
		c.fail()
		return
	}
	*v, c.b = T(u), c.b[n:]
}

func (c *coder) signed(v *int64) {
	zigzag := uint64(*v<<1 ^ *v>>63)
	if unsigned(c, &zigzag); c.decode {
		*v = int64(zigzag>>1) ^ -int64(zigzag&1)
	}
}

// bools encodes or decodes up to eight flags as one number.
func (c *coder) bools(all ...*bool) {
	var bits uint8
	for i, b := range all {
		if *b {
			bits |= 1 << i
		}
	}
	if unsigned(c, &bits); !c.decode {
		return
	}
	for i, b := range all {
		*b = bits&(1<<i) != 0
	}
	if bits>>len(all) != 0 {
		c.fail()
	}
}

// text encodes or decodes a byte string. A decoded one is a copy, or nil if it is empty.
func text[T string | []byte](c *coder, v *T) {
	n := uint64(len(*v))
	switch unsigned(c, &n); {
	case !c.decode:
		c.b = append(c.b, *v...)
	case n > uint64(len(c.b)):
		c.fail()
	case n > 0:
		switch v := any(v).(type) {
		case *string:
			*v = string(c.b[:n])
		case *[]byte:
			*v = bytes.Clone(c.b[:n])
		}
		c.b = c.b[n:]
	}
}

// length encodes or decodes the length of a list, and returns it. When decoding, it
// allocates the list, provided that the input is long enough for items of minSize bytes.
func length[T any](c *coder, list *[]T, minSize int) int {
	n := uint64(len(*list))
	if unsigned(c, &n); c.decode && n > 0 {
		if n > uint64(len(c.b)/minSize) {
			c.fail()
			return 0
		}
		*list = make([]T, n)
	}
	return int(n)
}
