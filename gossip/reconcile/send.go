package reconcile

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// An output holds the bounds of the payload that is being encoded.
type output struct {
	head, end int // encoder offsets of the first message and of the size limit
}

// NextMessage appends the next payload for the peer to buf. The argument limit is the
// maximum payload size in bytes, and should be at least 4 KiB. A payload exceeds the
// limit only if a single message is larger. If there is nothing to send until the next
// Step, NextMessage returns buf unchanged and false. Call Concluded after NextMessage.
func (s *Session) NextMessage(buf []byte, limit int) ([]byte, bool) {
	if !s.Ready() {
		return buf, false
	}
	s.scanned = 0
	start := len(buf)
	s.enc.Reset(buf)
	s.enc.Uint(s.id)
	o := output{head: s.enc.Len(), end: start + limit - reserveBytes}
	for s.write(&o) {
	}
	s.writeEnds()
	if s.doneDue() && s.fits(&o, 1) {
		s.enc.Uint(kindDone)
		s.finished = true
	}
	if s.enc.Len() == o.head {
		if s.scanned < s.limits.scan {
			return s.enc.Bytes()[:start], false
		}
		s.enc.Uint(kindNothing) // the scan limit was reached; a no-op payload makes the caller call again
	}
	out := s.enc.Bytes()
	s.stats.SentBytes += uint64(len(out) - start)
	s.stats.SentPayloads++
	return out, true
}

// Ready reports whether NextMessage may have something to send.
func (s *Session) Ready() bool {
	switch {
	case s.err != nil, s.finished:
		return false
	case s.greet, len(s.pending) > 0, s.unacked >= s.limits.flight/4, len(s.wants) > 0, s.ends > 0,
		len(s.wanted) > 0 && s.flight < s.window(), len(s.tasks) > 0 && !s.blocked:
		return true
	}
	return s.mayQuery() || s.doneDue()
}

// window returns the flow control window: how many bytes of cells may be
// unacknowledged. An empty peer gets a larger window, because the peer acknowledges
// cells only after storing them, and would otherwise sit idle until the next cells
// arrive.
func (s *Session) window() int {
	if s.greeted && s.roots.Data.Count == 0 {
		return 4 * s.windowScale * s.limits.flight
	}
	return s.windowScale * s.limits.flight
}

// ScaleWindow lets this side have factor times as many bytes of cells in flight, which a
// link with a long round-trip time needs to reach the same rate. The peer need not agree.
func (s *Session) ScaleWindow(factor int) { s.windowScale = max(factor, 1) }

// mayQuery reports whether the initiator has a query to send and the limits allow
// sending it.
func (s *Session) mayQuery() bool {
	if s.current != nil {
		return true
	}
	n := len(s.queries)
	if n == 0 || s.openN >= s.limits.queries || len(s.tasks) >= s.limits.tasks {
		return false
	}
	// The reply to a query that carries subtree hashes (sums) can add up to 16×16 new
	// queries to the stack. Send such a query only if the stack has room for the
	// replies to those already open. If none is open, always allow one, to guarantee
	// progress.
	return s.openSums == 0 || !isSums(s.queries[n-1].kind) || n+fanout*fanout*s.openSums <= s.limits.stack
}

func isSums(kind uint8) bool { return kind == kindClockSums || kind == kindDataSums }

// doneDue reports whether the initiator has sent and received everything.
func (s *Session) doneDue() bool {
	return s.initiator && !s.finished && s.complete() && len(s.wanted) == 0 && s.offeredN == 0 && len(s.wants) == 0
}

// fits reports whether n more bytes fit in the payload. Any message fits in an empty
// payload.
func (s *Session) fits(o *output, n int) bool { return s.enc.Len()+n <= o.end || s.enc.Len() == o.head }

// write appends the next message to the payload. It reports false if there is no
// message, or if the message is blocked or does not fit.
func (s *Session) write(o *output) bool {
	switch {
	case s.greet:
		s.writeGreeting()
	case len(s.pending) > 0:
		return s.writePending(o)
	case s.unacked >= s.limits.flight/4:
		if !s.fits(o, headerBytes) {
			return false
		}
		s.enc.Uint(kindAck)
		s.enc.Uint(uint64(s.unacked))
		s.unacked = 0
	case len(s.wants) > 0:
		if !s.fits(o, headerBytes+len(s.wants[0])) {
			return false
		}
		s.enc.Uint(kindWant)
		s.enc.Bin(s.wants[0])
		s.wants = s.wants[1:]
	case len(s.wanted) > 0 && s.flight < s.window():
		if !s.writeCell(o, s.wanted[0]) {
			return false
		}
		s.wanted[0] = nil
		s.wanted = s.wanted[1:]
	case s.mayQuery():
		return s.writeQuery(o)
	case len(s.tasks) > 0 && !s.blocked && s.scanned < s.limits.scan:
		return s.writeTask(o)
	default:
		return false
	}
	return true
}

// writeEnds sends the number of queries that have been fully answered since the last
// such message.
func (s *Session) writeEnds() {
	if s.ends == 0 {
		return
	}
	s.enc.Uint(kindEnd)
	s.enc.Uint(s.ends)
	s.ends = 0
}

// writeGreeting writes the first message of the round, which carries the protocol
// version and the root sums.
func (s *Session) writeGreeting() {
	s.greet = false
	kind := uint64(kindAccept)
	if s.initiator {
		kind = kindOpen
	}
	clock, data := s.clock.sum(prefix{}), s.snap.Data.Root()
	for _, u := range []uint64{kind, version, clock.Hash, clock.Count, data.Hash, data.Count, uint64(len(s.pending))} {
		s.enc.Uint(u)
	}
}

func (s *Session) writePending(o *output) bool {
	n := min(len(s.pending), spansMax, max((o.end-s.enc.Len()-headerBytes)/32, 1))
	if !s.fits(o, headerBytes+32*n) {
		return false
	}
	s.enc.Uint(kindPending)
	s.enc.Dots(s.pending[:n])
	s.pending = s.pending[n:]
	return true
}

// writeCell appends c to the payload and reports whether it fit. The caller must have
// checked the flow control window.
func (s *Session) writeCell(o *output, c *crdt.Cell) bool {
	if !s.fits(o, cellBytes(c)) {
		return false
	}
	s.enc.Uint(kindCell)
	before := s.enc.Len()
	s.enc.Cell(c)
	n := s.enc.Len() - before
	s.flight += n
	s.stats.SentCellBytes += uint64(n)
	return true
}

// writeQuery writes the initiator's next query, or continues a partly written one. It
// reports whether it wrote anything.
func (s *Session) writeQuery(o *output) bool {
	if s.current == nil {
		last := len(s.queries) - 1
		t := s.queries[last]
		s.queries[last] = task{}
		s.queries = s.queries[:last]
		s.current = &t
	}
	began := s.current.sent
	done, wrote := s.writePrefixMessage(o, s.current)
	if wrote && !began {
		if len(s.open) > 2*s.limits.queries {
			s.open = append(s.open[:0], s.open[len(s.open)-s.openN:]...)
		}
		s.open = append(s.open, query{kind: s.current.kind, prefix: s.current.prefix})
		s.openN++
		if isSums(s.current.kind) {
			s.openSums++
		}
	}
	if done {
		s.current = nil
	}
	return wrote
}

// writeTask works on the task at the head of the queue. It reports false if the payload
// is full or the task has to pause.
func (s *Session) writeTask(o *output) bool {
	t := &s.tasks[0]
	switch t.kind {
	case taskEnd:
		s.openN--
		s.ends++
	case taskScan:
		if !s.writeScan(o, t.scan) {
			return false
		}
		if a, some := s.answer(t.prefix, t.scan); some {
			if s.initiator {
				s.push(a)
				break
			}
			*t = a
			return true
		}
	default:
		done, wrote := s.writePrefixMessage(o, t)
		if !done {
			return wrote
		}
	}
	s.tasks[0] = task{}
	s.tasks = s.tasks[1:]
	return true
}

// writePrefixMessage writes the message that t describes, or as much of it as fits. It
// reports whether t is finished and whether anything was written.
func (s *Session) writePrefixMessage(o *output, t *task) (done, wrote bool) {
	switch t.kind {
	case kindClockSums, kindDataSums:
		if !s.fits(o, headerBytes+sumsBytes) {
			return false, false
		}
		var sums [fanout]Sum
		if t.kind == kindClockSums {
			sums = s.clock.children(t.prefix)
		} else {
			sums = s.snap.Data.children(t.prefix)
		}
		s.writeHeader(t)
		s.writeBlob(appendSums(s.scratch[:0], &sums))
	case kindDataList:
		cells := s.listing(t.prefix)
		if !s.fits(o, headerBytes+dotBytes*len(cells)) {
			return false, false
		}
		s.writeHeader(t)
		s.writeDots(cells)
	case kindAnswer:
		if !s.fits(o, headerBytes+2*len(t.absent)) {
			return false, false
		}
		s.writeHeader(t)
		s.enc.Bin(t.absent)
		s.enc.Bin(t.want)
	case kindAsk:
		if !s.fits(o, headerBytes) {
			return false, false
		}
		s.writeHeader(t)
	case kindClockList, kindClockDiff:
		return s.writeEntries(o, t)
	}
	return true, true
}

// writeHeader writes the kind and the prefix of the message that t describes.
func (s *Session) writeHeader(t *task) {
	t.sent = true
	s.writeEnds() // close earlier queries first: the peer matches a reply to the oldest open query
	s.enc.Uint(uint64(t.kind))
	writePrefix(s.enc, t.prefix)
}

// writeBlob writes b with a length prefix, and keeps b's storage as the scratch buffer.
func (s *Session) writeBlob(b []byte) {
	s.enc.Uint(uint64(len(b)))
	s.enc.Raw(b)
	s.scratch = b
}

func (s *Session) writeDots(cells []*crdt.Cell) {
	dots := make([]crdt.Dot, len(cells))
	for i, c := range cells {
		dots[i] = c.Dot
	}
	s.writeBlob(appendDots(s.scratch[:0], dots))
}

// writeEntries writes as many clock entries of a list or diff as fit in the payload. It
// reports whether t is finished and whether anything was written.
func (s *Session) writeEntries(o *output, t *task) (done, wrote bool) {
	if t.kind == kindClockList && !t.begun {
		t.begun = true
		for _, it := range s.clock.under(t.prefix) {
			t.rest = appendPieces(t.rest, it.inc, s.snap.Clock.Entry(it.inc), s.limits.islands)
		}
	}
	size, n := headerBytes, 0
	if !t.sent {
		size += len(t.absent) + 8
	}
	for ; n < len(t.rest); n++ {
		more := pieceBytes(t.rest[n])
		if n > 0 && s.enc.Len()+size+more > o.end {
			break
		}
		size += more
	}
	if !s.fits(o, size) {
		return false, false
	}
	first := !t.sent
	s.writeHeader(t)
	s.enc.Bool(n < len(t.rest))
	if first && t.kind == kindClockDiff {
		s.enc.Bin(t.absent)
	}
	s.enc.ArrayLen(n)
	for _, p := range t.rest[:n] {
		s.enc.Entry(p.inc, p.entry)
	}
	t.rest = t.rest[n:]
	return len(t.rest) == 0, true
}

// writeScan compares each local cell under a prefix with the peer's list of dots. Cells
// that the peer has deleted are marked for dropping. Cells that the peer has never seen
// are sent or offered. writeScan reports false if it has to pause before the scan is
// complete.
func (s *Session) writeScan(o *output, t *prefixScan) (done bool) {
	if w, ok := t.walk.(*memoryWalker); ok && !w.mark(s.limits.scan) {
		s.scanned = s.limits.scan
		return false
	}
	for {
		c := t.held
		t.held = nil
		if c == nil {
			if s.scanned >= s.limits.scan {
				return false
			}
			if c = t.walk.next(); c == nil {
				break
			}
			s.scanned++
			if i, ok := slices.BinarySearchFunc(t.peer, c.Dot, crdt.Dot.Compare); ok {
				t.found.set(i)
				continue
			}
			if s.known.Has(c.Dot) {
				s.drop(c.Dot)
				continue
			}
			if !t.values {
				t.offers = append(t.offers, c)
				continue
			}
		}
		if s.flight >= s.window() {
			s.blocked = true
		}
		if s.blocked || !s.writeCell(o, c) {
			t.held = c
			return false
		}
	}
	if len(t.offers) == 0 {
		return true
	}
	if s.offeredN+len(t.offers) > s.limits.offered && s.offeredN > 0 {
		s.blocked = true
		return false
	}
	if !s.fits(o, headerBytes+dotBytes*len(t.offers)) {
		return false
	}
	slices.SortFunc(t.offers, byDot)
	s.enc.Uint(kindOffer)
	s.writeDots(t.offers)
	s.offered = append(s.offered, t.offers)
	s.offeredN += len(t.offers)
	t.offers = nil
	return true
}
