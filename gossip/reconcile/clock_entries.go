package reconcile

import "github.com/meshkv/meshkv/crdt"

// entriesIn is the decoding state of a list or diff of clock entries that spans several
// messages.
type entriesIn struct {
	kind   uint8
	more   bool // further messages follow
	prefix prefix
	peer   []crdt.Inc // incarnations received so far, in order; used for lists only
	// last is the incarnation whose entry is being reassembled. It is valid only if the
	// field begun is true, because 0 is a possible value.
	last  crdt.Inc
	begun bool
	entry crdt.Entry
}

// readEntries reads one message with the peer's clock (version vector) entries in the
// hash range p, and updates the local copy of the peer's clock. The message is part of
// a list or of a diff. A list contains all of the peer's entries in the range. A diff
// is the reply to a list, and contains only the entries that differ.
func (s *Session) readEntries(kind uint8, p prefix) error {
	in := &s.entries
	more, err := s.dec.Bool()
	if err != nil {
		return err
	}
	if !in.more {
		if err := s.admitMessage(kind, p); err != nil {
			return err
		}
		*in = entriesIn{kind: kind, prefix: p}
		if err := s.forgetEntries(kind, p); err != nil {
			return err
		}
	} else if in.prefix != p {
		return protocolError("list of version vector entries continues with a different hash prefix")
	}
	in.more = more
	n, err := s.dec.ArrayLen(clockMax)
	if err != nil {
		return err
	}
	if s.pieces += n; s.pieces > clockMax {
		return protocolError("too many version vector entries")
	}
	for range n {
		if err := s.readPiece(); err != nil {
			return err
		}
	}
	if more {
		return nil
	}
	if kind == kindClockList {
		s.diffEntries(in)
	}
	*in = entriesIn{}
	s.endQuery()
	return nil
}

// forgetEntries prepares s.known.Clock, our copy of the peer's clock, for a message
// about the entries under p. The copy starts as a clone of the local clock, so entries
// that the peer does not have must be removed. A list replaces all entries under p, so
// all of them are removed. A diff includes a bitmap of the entries to remove.
func (s *Session) forgetEntries(kind uint8, p prefix) error {
	own := s.clock.under(p)
	if kind == kindClockList {
		for _, it := range own {
			s.known.Clock.Set(it.inc, crdt.Entry{})
		}
		return nil
	}
	absent, err := readMask(s.dec, len(own))
	if err != nil {
		return err
	}
	if !absent.fits(len(own)) {
		return protocolError("bitmap of missing version vector entries has the wrong length")
	}
	for i, it := range own {
		if absent.has(i) {
			s.known.Clock.Set(it.inc, crdt.Entry{})
		}
	}
	return nil
}

// readPiece reads one piece of the peer's clock: either a new entry, or further
// intervals of the previous entry.
func (s *Session) readPiece() error {
	in := &s.entries
	inc, e, err := s.dec.Entry()
	if err != nil {
		return err
	}
	if !in.prefix.contains(incPosition(s.seed, inc)) {
		return protocolError("version vector entry is outside the hash range that the message covers")
	}
	switch {
	case !in.begun || inc != in.last:
		in.begun, in.last, in.entry = true, inc, e
		if in.kind == kindClockList {
			in.peer = append(in.peer, inc)
		}
	case e.Prefix != 0 || len(e.Islands) == 0 || e.Islands[0].Lo-1 <= in.entry.Max():
		return protocolError("parts of a version vector entry arrived out of order")
	default:
		in.entry.Islands = append(in.entry.Islands, e.Islands...)
	}
	s.known.Clock.Set(inc, in.entry)
	return nil
}

// diffEntries queues the reply to a list of the peer's clock entries. The reply has two
// parts: a mask of the listed entries that do not exist here, and the local entries
// that differ from the list. If all entries match, diffEntries queues nothing.
func (s *Session) diffEntries(in *entriesIn) {
	t := task{kind: kindClockDiff, prefix: in.prefix, absent: newMask(len(in.peer)), begun: true}
	empty := true
	for i, inc := range in.peer {
		if isEmptyEntry(s.snap.Clock.Entry(inc)) {
			t.absent.set(i)
			empty = false
		}
	}
	for _, it := range s.clock.under(in.prefix) {
		if e := s.snap.Clock.Entry(it.inc); !e.Equal(s.known.Clock.Entry(it.inc)) {
			t.rest = appendPieces(t.rest, it.inc, e, s.limits.islands)
			empty = false
		}
	}
	if !empty {
		s.push(t)
	}
}
