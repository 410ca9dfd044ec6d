package crdt

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// expiryPath is the path of every expiry cell.
const expiryPath = "x"

// An expiry is the decoded form of an expiry cell. The cell's Expires field holds the
// deadline that it assigns.
type expiry struct {
	cell   *Cell
	newest Dot // the newest cell of the key that the writer had seen
	upTo   HLC // the timestamp of that cell
	// since is when the key was given the first of an unbroken series of expiry cells,
	// in Unix milliseconds. A cell that had expired by then stays expired.
	since int64
}

func (e expiry) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(e.newest.Inc))
	b = binary.AppendUvarint(b, e.newest.Seq)
	b = binary.BigEndian.AppendUint64(b, uint64(e.upTo))
	return binary.AppendUvarint(b, uint64(e.since))
}

func decodeExpiry(c *Cell) expiry {
	v := varintReader{c.Value}
	return expiry{cell: c, newest: Dot{v.inc(), v.next()}, upTo: HLC(v.fixed()), since: int64(v.next())}
}

// covers reports whether e sets the deadline of c, which is not an annotation.
func (e expiry) covers(c *Cell) bool {
	switch {
	case c.Kind == KindBounded:
		return false
	case c.HLC <= e.upTo:
		return true
	}
	// c is newer than everything that e's writer had seen. A register replaces the key's
	// value together with its expiry. Any other cell adds to the value.
	return c.Kind != KindRegister && !passed(e.cell.Expires, c.HLC.WallMs())
}

// Expire makes key expire at the given time in Unix milliseconds, or never if the time
// is 0. It does nothing if the key has no visible cell.
//
// Expire writes no value. It adds an expiry cell, which replaces the observed ones and
// covers:
//   - the cells that this replica has seen, and those that lose to them;
//   - the elements, fields and additions that any replica writes before the deadline.
//
// It does not cover a newer register, so a concurrent put keeps its own expiry. The TTL
// of an individual element or field still applies if it is earlier.
func (d *Draft) Expire(key string, deadline int64) error {
	if len(key) == 0 || len(key) > MaxKeyBytes {
		return ErrKeySize
	}
	s := d.inspect(key)
	switch {
	case s.shown == nil:
		return nil
	case s.shown.Kind == KindBounded:
		return fmt.Errorf("%w: a bounded counter cannot expire: delete it instead", ErrWrongType)
	}
	next := expiry{since: d.nowMs}
	d.descend(key, func(c *Cell) bool {
		next.newest, next.upTo = c.Dot, c.HLC
		return c.Annotation()
	})
	var replaced []*Cell
	lapsed := s.res != nil && slices.ContainsFunc(s.res.registers, func(c *Cell) bool { return passed(s.res.Deadline(c), d.nowMs) })
	for _, e := range s.expiries() {
		if passed(e.cell.Expires, d.nowMs) {
			lapsed = true
		} else {
			next.since = min(next.since, e.since)
		}
		if !d.awaits(e.newest) {
			replaced = append(replaced, e.cell)
		}
	}
	if lapsed { // cells that have already expired must not get the new deadline
		for c := range d.cellsUnder(key, "", 0) {
			if c.Kind != KindExpiry && passed(s.res.Deadline(c), d.nowMs) {
				replaced = append(replaced, c)
			}
		}
	}
	if err := d.removeAll(slices.Values(replaced)); err != nil {
		return err
	}
	return d.add(Cell{Key: key, Path: expiryPath, Kind: KindExpiry, Flags: FlagAnnotation, Expires: deadline, Value: next.encode()})
}

// SetTime sets the wall time, in Unix milliseconds, by which the draft decides whether
// a key has expired. The default is the wall time of the draft's timestamp, which may
// be ahead of the local clock.
func (d *Draft) SetTime(nowMs int64) { d.nowMs = nowMs }

// A keyState describes a key with the draft's changes applied.
type keyState struct {
	res   *Resolution
	shown *Cell // the newest visible cell, or nil
}

func (s keyState) expiries() []expiry {
	if s.res == nil {
		return nil
	}
	return s.res.expiries
}

// inspect returns the state of key.
func (d *Draft) inspect(key string) (s keyState) {
	r := new(Resolution)
	r.noteReplica(d.r.cells, key, d.retains)
	for _, c := range d.addedOf(key) {
		if c.Key == key {
			r.note(c)
		}
	}
	s.res = r.finish()
	d.descend(key, func(c *Cell) bool {
		if d.shows(s.res, c) {
			s.shown = c
		}
		return s.shown == nil
	})
	return s
}

// shows reports whether c is visible, given the Resolution of its key.
func (d *Draft) shows(res *Resolution, c *Cell) bool {
	return d.visible(c) && res.Visible(c, d.nowMs, OwnerAlive) == Shown
}

// descend is [Cells.Descend] with the draft's changes applied.
func (d *Draft) descend(key string, yield func(*Cell) bool) {
	more := true
	for _, annotations := range [2]bool{true, false} {
		for _, c := range slices.Backward(d.addedOf(key)) {
			if more && c.Key == key && c.Annotation() == annotations {
				more = yield(c)
			}
		}
		d.r.cells.Descend(key, func(c *Cell) bool {
			if more && c.Annotation() == annotations && d.retains(c) {
				more = yield(c)
			}
			return more && (c.Annotation() || !annotations)
		})
	}
}

// hasAnnotations reports whether a write to key must consider its annotations or its
// expiry. top is the key's newest cell in the replica, or nil.
func (d *Draft) hasAnnotations(key string, top *Cell) bool {
	if top != nil && top.Flags&(FlagAnnotation|FlagKeyTTL) != 0 {
		return true
	}
	return d.annotated && slices.ContainsFunc(d.addedOf(key), func(c *Cell) bool { return c.Key == key && c.Annotation() })
}

// prepare readies a key with annotations for a write of the given kind, and returns the
// kind that the key has, or 0. A write that creates the key again or replaces its value
// starts without an expiry. Any other write keeps the expiry.
func (d *Draft) prepare(key string, kind Kind) (is Kind, err error) {
	s := d.inspect(key)
	if s.shown != nil {
		is = s.shown.Kind
	}
	if is == 0 || is == KindRegister && kind == KindRegister {
		return is, d.clear(key, s)
	}
	d.keyTTL = s.res.KeyDeadline(s.shown)
	return is, nil
}

// clear removes the cells of key, with two exceptions. The annotations of cells that
// have not arrived yet belong to a concurrent write. Ephemeral cells that have not
// expired may become visible again.
func (d *Draft) clear(key string, s keyState) error {
	var early []*Cell
	for c, target := range s.res.Orphans() {
		if d.awaits(target) {
			early = append(early, c)
		}
	}
	return d.removeAll(func(yield func(*Cell) bool) {
		for c := range d.cellsUnder(key, "", 0) {
			keep := slices.Contains(early, c) || c.Ephemeral() && !passed(s.res.Deadline(c), d.nowMs)
			if !keep && (d.isNew(c) || d.r.deletable(c)) && !yield(c) {
				return
			}
		}
	})
}

// awaits reports whether the cell with the given dot may still arrive.
func (d *Draft) awaits(dot Dot) bool {
	r := d.r
	inDraft := dot.Inc == r.inc && dot.Seq > r.seq
	return !inDraft && !r.clock.Contains(dot) && !r.IsPending(dot) && r.cells.ByDot(dot) == nil
}
