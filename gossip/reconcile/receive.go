package reconcile

import (
	"github.com/meshkv/meshkv/crdt"
)

// Step processes one payload from the peer. Payloads must be delivered whole and in
// order. After Step, call TakeProvided, then Concluded, and then NextMessage.
func (s *Session) Step(payload []byte) error {
	if s.err != nil {
		return s.err
	}
	s.stats.ReceivedBytes += uint64(len(payload))
	s.err = s.step(payload)
	return s.err
}

func (s *Session) step(payload []byte) error {
	s.dec.Reset(payload)
	id, err := s.dec.Uint()
	if err != nil {
		return err
	}
	if id != s.id {
		return protocolError("message for anti-entropy round %d received in round %d", id, s.id)
	}
	for s.dec.Len() > 0 {
		kind, err := s.dec.Uint()
		if err != nil {
			return err
		}
		if err := s.readMessage(kind); err != nil {
			return err
		}
	}
	s.advance()
	return nil
}

// advance starts the second phase of the round, the comparison of cells, once the
// clocks have been exchanged. Only the initiator does so.
func (s *Session) advance() {
	if !s.initiator || s.clocksDone || !s.greeted || s.spans > 0 ||
		len(s.queries) > 0 || s.current != nil || s.openN > 0 {
		return
	}
	s.finishClockPhase()
	s.compareData(prefix{}, s.roots.Data)
}

// readMessage decodes and handles one message of the given kind.
func (s *Session) readMessage(kind uint64) error {
	if kind == kindAbort {
		return ErrAborted
	}
	if kind == kindNothing {
		return nil
	}
	if opening := kind == kindOpen || kind == kindAccept; opening || !s.greeted {
		if s.greeted || kind != kindOpen && !s.initiator || kind != kindAccept && s.initiator {
			return protocolError("unexpected message of kind %d: an anti-entropy round must start with exactly one greeting", kind)
		}
		return s.readGreeting()
	}
	if s.finished && !s.initiator {
		return protocolError("message of kind %d received after the anti-entropy round ended", kind)
	}
	switch kind {
	case kindPending:
		return s.readPending()
	case kindClockSums, kindClockList, kindClockDiff:
		if s.clocksDone {
			return protocolError("version vector message (kind %d) received after the version vectors were exchanged", kind)
		}
		return s.readClockMessage(uint8(kind))
	case kindEnd:
		return s.readEnd()
	}
	if !s.clocksDone {
		// This is a message about cells, but the first phase, the exchange of clocks,
		// has not ended on this side. On the responder, such a message is the signal to
		// end it. On the initiator it is an error, because the initiator ends the phase
		// before it asks about cells.
		if s.initiator || s.spans > 0 || s.entries.more {
			return protocolError("data message (kind %d) received before the version vectors were exchanged", kind)
		}
		s.finishClockPhase()
	}
	if s.concluded && kind != kindWant && kind != kindAck {
		return protocolError("message of kind %d received after the result of the anti-entropy round was applied", kind)
	}
	switch kind {
	case kindDataSums, kindDataList, kindAnswer, kindAsk:
		return s.readDataMessage(uint8(kind))
	case kindOffer:
		return s.readOffer()
	case kindWant:
		return s.readWant()
	case kindCell:
		return s.readCell()
	case kindAck:
		n, err := s.dec.Uint()
		if err == nil && n > uint64(s.flight) {
			err = protocolError("peer acknowledged more bytes than were sent to it")
		}
		if err == nil {
			s.flight -= int(n)
			s.blocked = false
		}
		return err
	case kindDone:
		if s.initiator || s.openN > 0 || len(s.tasks) > 0 || len(s.wanted) > 0 || s.offeredN > 0 || s.awaited > 0 {
			return protocolError("peer reported the anti-entropy round as complete too early or out of turn")
		}
		s.finished = true
		return nil
	}
	return protocolError("unknown message kind %d", kind)
}

// readGreeting reads the peer's first message, which carries its protocol version and
// root sums.
func (s *Session) readGreeting() error {
	var fields [6]uint64
	for i := range fields {
		u, err := s.dec.Uint()
		if err != nil {
			return err
		}
		fields[i] = u
	}
	if fields[0] != version {
		return protocolError("peer uses anti-entropy protocol version %d, want %d", fields[0], version)
	}
	s.greeted = true
	s.roots = Root{Clock: Sum{fields[1], fields[2]}, Data: Sum{fields[3], fields[4]}}
	s.spans = fields[5]
	if s.spans > pendingMax {
		return protocolError("peer announced too many ranges of deleted write IDs: %d", s.spans)
	}
	return nil
}

// readPending reads a chunk of the peer's pending removals.
func (s *Session) readPending() error {
	d, err := s.dec.Dots(spansMax)
	if err != nil {
		return err
	}
	if uint64(len(d)) > s.spans {
		return protocolError("peer sent more ranges of deleted write IDs than it announced")
	}
	s.spans -= uint64(len(d))
	for _, sp := range d {
		// The ranges are later expanded into individual dots, so limit the number of
		// dots as well as the number of ranges.
		if s.dots += sp.Hi - sp.Lo + 1; s.dots > pendingMax || sp.Hi-sp.Lo >= pendingMax {
			return protocolError("peer sent too many deleted write IDs")
		}
		if n := len(s.known.Pending); n > 0 {
			if last := s.known.Pending[n-1]; sp.Inc < last.Inc || sp.Inc == last.Inc && sp.Lo <= last.Hi+1 {
				return protocolError("peer sent deleted write IDs out of order")
			}
		}
		s.known.Pending = append(s.known.Pending, sp)
	}
	return nil
}

// admitMessage validates a message about the prefix p. On the responder, it counts the
// message as a new query and enforces the limit on open queries. On the initiator, it
// checks that the message is a valid reply to the oldest open query.
func (s *Session) admitMessage(kind uint8, p prefix) error {
	if !s.initiator {
		if s.openN == s.limits.queries {
			return protocolError("peer has too many queries outstanding")
		}
		s.openN++
		return nil
	}
	if s.openN == 0 {
		return protocolError("peer sent a reply, but no query is outstanding")
	}
	q := &s.open[len(s.open)-s.openN]
	switch {
	case kind == kindAnswer && q.kind == kindDataList,
		kind == kindClockDiff && q.kind == kindClockList,
		kind == kindDataList && q.kind == kindAsk:
		if p != q.prefix || q.seen != 0 {
			return protocolError("peer's reply does not match the oldest outstanding query")
		}
		q.seen = 1
		return nil
	case q.kind == kindClockSums && (kind == kindClockSums || kind == kindClockList),
		q.kind == kindDataSums && (kind == kindDataSums || kind == kindDataList || kind == kindAsk):
		if p.depth == 0 {
			return protocolError("peer's reply does not match the oldest outstanding query")
		}
		up, i := p.parent()
		if up != q.prefix || q.seen>>i&1 != 0 {
			return protocolError("peer's reply does not match the oldest outstanding query")
		}
		q.seen |= 1 << i
		return nil
	}
	return protocolError("message of kind %d is not a valid reply to the oldest outstanding query", kind)
}

// endQuery queues the end marker for the current query, after all its replies. It does
// nothing on the initiator.
func (s *Session) endQuery() {
	if !s.initiator {
		s.push(task{kind: taskEnd})
	}
}

func (s *Session) readEnd() error {
	n, err := s.dec.Uint()
	if err != nil {
		return err
	}
	if !s.initiator || n > uint64(s.openN) || s.entries.more {
		return protocolError("peer sent an unexpected end-of-query marker")
	}
	for _, q := range s.open[len(s.open)-s.openN:][:n] {
		if isSums(q.kind) {
			s.openSums--
		}
	}
	s.openN -= int(n)
	return nil
}

// readClockMessage reads the peer's sums or entries for one prefix of the clock.
func (s *Session) readClockMessage(kind uint8) error {
	if s.entries.more && kind != s.entries.kind {
		return protocolError("unfinished list of version vector entries was interrupted by another message")
	}
	p, err := readPrefix(s.dec)
	if err != nil {
		return err
	}
	if kind != kindClockSums {
		return s.readEntries(kind, p)
	}
	if err := s.admitMessage(kind, p); err != nil {
		return err
	}
	sums, err := s.readSums(p)
	if err != nil {
		return err
	}
	for i := range sums {
		s.compareClock(p.child(i), sums[i])
	}
	s.endQuery()
	return nil
}

func (s *Session) readSums(p prefix) (sums [fanout]Sum, err error) {
	if p.depth == maxDepth {
		return sums, protocolError("peer sent child hashes for a Merkle tree node at the maximum depth")
	}
	b, err := s.readBlob(sumsBytes)
	if err != nil {
		return sums, err
	}
	return parseSums(b)
}

// readBlob reads a length-prefixed byte string of up to limit bytes. The result aliases
// the payload, and is valid only until Step returns.
func (s *Session) readBlob(limit int) ([]byte, error) {
	n, err := s.dec.Uint()
	if err != nil {
		return nil, err
	}
	if n > uint64(limit) {
		return nil, protocolError("message field has %d bytes, limit is %d", n, limit)
	}
	return s.dec.Raw(int(n))
}

// readDataMessage reads a message about the peer's cells under one prefix.
func (s *Session) readDataMessage(kind uint8) error {
	p, err := readPrefix(s.dec)
	if err != nil {
		return err
	}
	if err := s.admitMessage(kind, p); err != nil {
		return err
	}
	switch kind {
	case kindDataSums:
		sums, err := s.readSums(p)
		if err != nil {
			return err
		}
		for i := range sums {
			s.compareData(p.child(i), sums[i])
		}
	case kindAsk:
		if s.listable(p) {
			s.push(task{kind: kindDataList, prefix: p})
			break
		}
		return protocolError("peer asked for all entries of a Merkle subtree that is too large to list")
	case kindDataList:
		peer, err := s.readDots(listMax(p))
		if err != nil {
			return err
		}
		s.scanPrefix(p, peer)
	case kindAnswer:
		if err := s.readAnswer(p); err != nil {
			return err
		}
	}
	s.endQuery()
	return nil
}

// listMax returns the maximum number of dots in a list for p.
func listMax(p prefix) int {
	if p.depth == maxDepth {
		return deepListMax
	}
	return dataListMax
}

// listable reports whether the local snapshot has few enough cells under p to list them
// in one message.
func (s *Session) listable(p prefix) bool { return s.snap.Data.sum(p).Count <= uint64(listMax(p)) }

func (s *Session) readDots(limit int) ([]crdt.Dot, error) {
	b, err := s.readBlob(limit * dotBytes)
	if err != nil {
		return nil, err
	}
	return parseDots(b, limit)
}

// readAnswer reads the peer's reply to our list of dots under p. The reply has two
// bitmaps: the listed cells that the peer does not hold, and those among them that the
// peer wants to receive. A cell that the peer has seen but does not hold has been
// deleted, so it is dropped here too.
func (s *Session) readAnswer(p prefix) error {
	if !s.listable(p) {
		return protocolError("peer replied to a list of write IDs that this node never sent")
	}
	cells := s.listing(p)
	absent, err := readMask(s.dec, listMax(p))
	if err != nil {
		return err
	}
	want, err := readMask(s.dec, listMax(p))
	if err != nil {
		return err
	}
	if !absent.fits(len(cells)) || !want.fits(len(cells)) {
		return protocolError("peer replied to a list of write IDs with a bitmap of the wrong length")
	}
	for i, c := range cells {
		switch dead := s.known.Has(c.Dot); {
		case want.has(i) && (dead || !absent.has(i)):
			return protocolError("peer requested a value that it has already seen")
		case want.has(i):
			s.wanted = append(s.wanted, c)
		case absent.has(i) && dead:
			s.drop(c.Dot)
		}
	}
	return nil
}

// readOffer reads an offer: a list of dots of cells that the peer holds and that our
// snapshot has never seen. It queues a request for those cells that have not arrived
// since the snapshot was taken.
func (s *Session) readOffer() error {
	dots, err := s.readDots(offerMax)
	if err != nil {
		return err
	}
	if len(s.wants) == s.limits.offered {
		return protocolError("peer offered too many values without waiting for this node's replies")
	}
	want := newMask(len(dots))
	for i, d := range dots {
		if !s.snap.has(d) && s.noteListed(d) {
			want.set(i)
			s.await(d)
		}
	}
	s.wants = append(s.wants, want)
	return nil
}

// readWant reads the peer's reply to the oldest open offer, and queues the cells that
// it requests.
func (s *Session) readWant() error {
	want, err := readMask(s.dec, offerMax)
	if err != nil {
		return err
	}
	if len(s.offered) == 0 || !want.fits(len(s.offered[0])) {
		return protocolError("peer requested values that this node did not offer")
	}
	for i, c := range s.offered[0] {
		if want.has(i) {
			s.wanted = append(s.wanted, c)
		}
	}
	s.offeredN -= len(s.offered[0])
	s.offered[0] = nil
	s.offered = s.offered[1:]
	s.blocked = false
	return nil
}

// readCell reads one cell, which the peer may send with or without a request.
func (s *Session) readCell() error {
	before := s.dec.Len()
	c, err := s.dec.Cell()
	if err != nil {
		return err
	}
	n := before - s.dec.Len()
	s.unacked += n
	s.stats.ReceivedCells++
	s.stats.ReceivedCellBytes += uint64(n)
	if awaited, ok := s.listed[c.Dot]; ok {
		if awaited {
			s.awaited--
			s.listed[c.Dot] = false
		}
	} else if s.snap.has(c.Dot) || !s.noteListed(c.Dot) {
		return nil // ignore the cell: it was known when the round started, or has arrived since
	} else {
		s.listed[c.Dot] = false
	}
	s.provided = append(s.provided, c)
	return nil
}
