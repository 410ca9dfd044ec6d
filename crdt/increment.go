package crdt

import (
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
)

// Cell paths of a counter that [Draft.Increment] has changed.
const (
	zeroPath        = "z" // path of a zero base
	incrementPrefix = "i" // prefix of an increment's path; the dots of its base and of its chain follow
)

// isZeroBase reports whether c is the base that Increment creates for a key without one.
func isZeroBase(c *Cell) bool { return c.Kind == KindCounter && c.Path == zeroPath }

// ZeroBase reports whether c is the empty cell that [Draft.Increment] creates as the base for a key without
// one. Like [Draft.Rewrite], it is not covered by the compatibility promise.
func (c *Cell) ZeroBase() bool { return isZeroBase(c) }

func incrementPath(base Dot, c chain) string {
	b := []byte(incrementPrefix)
	for _, n := range [...]uint64{uint64(base.Inc), base.Seq, uint64(c.Inc), c.Seq} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return string(b)
}

// parseIncrementPath is the inverse of incrementPath.
func parseIncrementPath(path string) (base Dot, c chain, ok bool) {
	rest, ok := strings.CutPrefix(path, incrementPrefix)
	if !ok || len(rest) != 32 {
		return Dot{}, chain{}, false
	}
	at := func(i int) uint64 { return binary.BigEndian.Uint64([]byte(rest[8*i : 8*i+8])) }
	return Dot{Inc(at(0)), at(1)}, chain{Inc(at(2)), at(3)}, true
}

// integerOf parses the value of a register. It accepts only the canonical decimal form,
// without a plus sign or leading zeros.
func integerOf(c *Cell) (int64, bool) {
	if len(c.Value) > 20 {
		return 0, false
	}
	n, err := strconv.ParseInt(string(c.Value), 10, 64)
	return n, err == nil && strconv.FormatInt(n, 10) == string(c.Value)
}

// Increment adds delta to a counter, or to a register that holds a decimal integer,
// which then reads as a counter. A missing key counts as 0.
//
// Unlike CounterAdd, Increment records which cell it adds to: its base. The base is the
// register, or else a zero base, an empty cell that the first increment creates. The
// base is never copied, so its value counts once however many replicas start from it.
// Removing the base discards all its increments, including concurrent ones. A key that
// was deleted, overwritten or has expired therefore never comes back with its old total.
func (d *Draft) Increment(key string, delta int64) error {
	if len(key) == 0 || len(key) > MaxKeyBytes {
		return ErrKeySize
	}
	s := d.inspect(key)
	base, err := d.baseFor(key, s)
	if err != nil {
		return err
	}
	path := incrementPath(base.Dot, chain(d.nextDot()))
	if s.res != nil {
		for _, c := range s.res.increments {
			// See currentChainPath for why older chains are not continued.
			if on, ch, _ := parseIncrementPath(c.Path); on == base.Dot && ch.Inc == d.r.inc && ch.Seq > d.r.startSeq {
				path = c.Path
			}
		}
	}
	if _, err := d.addToTotal(Cell{Key: key, Path: path, Kind: KindCounter, Flags: FlagAnnotation}, delta); err != nil {
		return err
	}
	res := d.inspect(key).res
	_, err = res.CounterValue(d.cellsUnder(key, "", KindCounter), func(c *Cell) bool { return d.shows(res, c) })
	return err
}

// baseFor returns the cell that an increment of key adds to, and creates it if necessary.
func (d *Draft) baseFor(key string, s keyState) (base *Cell, err error) {
	d.keyTTL = 0
	switch {
	case s.shown == nil:
		err = d.clear(key, s)
	case s.shown.Annotation():
		return s.res.baseOf(s.shown), nil
	case s.shown.Kind == KindRegister:
		return d.registerAsBase(s)
	case s.shown.Kind != KindCounter:
		return nil, fmt.Errorf("%w: the key is of type %v, not a counter or an integer: delete the key first", ErrWrongType, s.shown.Kind)
	case isZeroBase(s.shown):
		return s.shown, nil
	default:
		// Only CounterAdd has written the counter. A register that lost to it must not
		// become part of its value.
		d.keyTTL = s.res.KeyDeadline(s.shown)
		err = d.removeAll(d.cellsUnder(key, "", KindRegister))
	}
	if err == nil {
		err = d.add(Cell{Key: key, Path: zeroPath, Kind: KindCounter})
	}
	if err != nil {
		return nil, err
	}
	return d.added[len(d.added)-1], nil
}

// registerAsBase returns the register that a key shows, for use as a base.
func (d *Draft) registerAsBase(s keyState) (*Cell, error) {
	base := s.shown
	if _, ok := integerOf(base); !ok {
		return nil, fmt.Errorf("%w: the value is not a 64-bit decimal integer: put one, or delete the key first", ErrWrongType)
	}
	if base.Ephemeral() { // the increments of other writers must not vanish with this one
		err := d.replace(base.Key, "", KindRegister, base.Value, Lifetime{Flags: FlagHidesOlder, Expires: s.res.Deadline(base)})
		if err != nil {
			return nil, err
		}
		return d.added[len(d.added)-1], nil
	}
	// Remove the hidden registers that would count as having overwritten the base, and
	// the counter that lost to it.
	return base, d.removeAll(func(yield func(*Cell) bool) {
		for c := range d.cellsUnder(base.Key, "", 0) {
			if !c.Annotation() && (c.Kind == KindCounter || c.Compare(base) > 0) && !yield(c) {
				return
			}
		}
	})
}

// dropIncrements removes the increments of key together with their bases.
func (d *Draft) dropIncrements(key string) error {
	res := d.inspect(key).res
	if res == nil || len(res.increments) == 0 {
		return nil
	}
	return d.removeAll(slices.Values(slices.Concat(res.increments, res.zeros, res.registers)))
}

// CounterValue is like the function [CounterValue], but includes the register that
// increments add to. It ignores the cells for which visible returns false.
func (r *Resolution) CounterValue(cells iter.Seq[*Cell], visible func(*Cell) bool) (int64, error) {
	return r.counterOf(cells, visible).value()
}

// counterOf decodes the visible cells of a counter. The zero chain holds the register that
// increments add to.
func (r *Resolution) counterOf(cells iter.Seq[*Cell], visible func(*Cell) bool) counter {
	c := counterOf(func(yield func(*Cell) bool) {
		for c := range cells {
			if visible(c) && !yield(c) {
				return
			}
		}
	})
	if r != nil && len(r.registers) > 0 && visible(r.registers[0]) && slices.ContainsFunc(r.increments, visible) {
		if n, ok := integerOf(r.registers[0]); ok && n >= 0 {
			c.totals[chain{}] = total{plus: uint64(n)}
		} else if ok {
			c.totals[chain{}] = total{minus: -uint64(n)}
		}
	}
	return c
}

// rebasedPath returns the path for a copy of the increment c that [Replica.Again]
// writes. If c's writer also wrote the base, Again has just given the base a new dot.
func (r *Replica) rebasedPath(c *Cell) string {
	base, ch, _ := parseIncrementPath(c.Path)
	if base.Inc != c.Dot.Inc || r.cells.ByDot(base) != nil {
		return c.Path
	}
	for _, b := range r.cells.ByKey(c.Key) {
		if b.Dot.Inc == r.inc && (b.Kind == KindRegister || isZeroBase(b)) {
			return incrementPath(b.Dot, ch)
		}
	}
	return c.Path
}
