package reconcile

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// Message kinds. A payload is the round ID followed by messages. Each message is a kind
// followed by the fields listed below.
//
// The initiator's messages with sums or lists, and its kindAnswer and kindAsk messages,
// are called queries. The responder handles queries in order. After sending all replies
// to a query, it reports the query as finished with kindEnd. Cells that the initiator
// requests in response to those replies can follow later.
const (
	kindOpen      = iota + 1 // initiator's greeting: version, root sums, number of pending removal spans to follow
	kindAccept               // responder's greeting, with the same fields
	kindPending              // a chunk of the sender's pending removals
	kindClockSums            // prefix, clock sums of its 16 children
	kindClockList            // prefix, continuation flag, all clock entries under the prefix
	kindClockDiff            // prefix, continuation flag, mask of listed entries that the sender lacks, entries that differ
	kindDataSums             // prefix, cell sums of its 16 children
	kindDataList             // prefix, dots of all cells under it
	kindAnswer               // reply to kindDataList: prefix, bitmap of the listed cells that the sender lacks, bitmap of those it wants
	kindAsk                  // prefix; requests a kindDataList for that prefix
	kindOffer                // dots of cells that the receiver has not seen
	kindWant                 // reply to the oldest unanswered kindOffer: mask of cells wanted
	kindCell                 // one cell
	kindAck                  // flow control: number of cell bytes received
	kindEnd                  // number of queries that the responder has finished
	kindNothing              // no-op; the sender is still scanning
	kindDone                 // the initiator has sent and received everything
	kindAbort                // the sender has abandoned the round
)

const (
	version = 1

	dataListMax  = 24         // maximum dots in a list; above this, comparing sums is cheaper
	deepListMax  = 4096       // maximum dots in a list at maxDepth, where a prefix cannot be split further
	offerMax     = 256        // maximum dots in one offer
	spansMax     = 1 << 10    // maximum ranges of write IDs in one kindPending message
	pendingMax   = 1 << 20    // maximum pending removals (deletes of writes not yet received) accepted from a peer
	clockMax     = 1 << 20    // maximum clock entries, or pieces of entries, accepted from a peer
	countSat     = 0xff       // counts in encoded sums saturate at this value
	sumsBytes    = 2 + 9*16   // maximum encoded size of 16 sums
	headerBytes  = 32         // maximum encoded size of a message header
	dotBytes     = 8 + 1 + 10 // maximum encoded size of one dot in a list
	reserveBytes = 16         // space reserved in each payload for a final kindEnd
)

func protocolError(format string, args ...any) error {
	return fmt.Errorf("%w (corrupt data, an incompatible peer or a bug): %s", ErrProtocol, fmt.Sprintf(format, args...))
}

// saturate caps count at countSat, as the wire encoding of sums does.
func saturate(count uint64) uint64 { return min(count, countSat) }

// sameSum reports whether a and b are equal, allowing for counts that were saturated on
// the wire.
func sameSum(a, b Sum) bool { return a.Hash == b.Hash && saturate(a.Count) == saturate(b.Count) }

func writePrefix(e *crdt.Encoder, p prefix) {
	e.Uint(uint64(p.depth))
	if p.depth > 0 {
		e.Uint(p.bits >> shift(p.depth))
	}
}

func readPrefix(d *crdt.Decoder) (prefix, error) {
	depth, err := d.Uint()
	if err != nil || depth == 0 {
		return prefix{}, err
	}
	bits, err := d.Uint()
	if err != nil {
		return prefix{}, err
	}
	if depth > maxDepth || depth < maxDepth && bits>>(4*depth) != 0 {
		return prefix{}, protocolError("peer sent an invalid Merkle tree path")
	}
	return prefix{bits << shift(uint8(depth)), uint8(depth)}, nil
}

// appendSums appends a 16-bit mask of the nonempty sums, followed by those sums.
func appendSums(b []byte, sums *[fanout]Sum) []byte {
	at := len(b)
	b = append(b, 0, 0)
	var mask uint16
	for i, s := range sums {
		if s.Count > 0 {
			mask |= 1 << i
			b = binary.BigEndian.AppendUint64(b, s.Hash)
			b = append(b, byte(saturate(s.Count)))
		}
	}
	binary.BigEndian.PutUint16(b[at:], mask)
	return b
}

func parseSums(b []byte) (sums [fanout]Sum, err error) {
	if len(b) < 2 {
		return sums, protocolError("peer sent a malformed list of subtree hashes")
	}
	mask := binary.BigEndian.Uint16(b)
	b = b[2:]
	for i := range sums {
		if mask>>i&1 == 0 {
			continue
		}
		if len(b) < 9 || b[8] == 0 {
			return sums, protocolError("peer sent a malformed list of subtree hashes")
		}
		sums[i] = Sum{binary.BigEndian.Uint64(b), uint64(b[8])}
		b = b[9:]
	}
	if len(b) != 0 {
		return sums, protocolError("peer sent a malformed list of subtree hashes")
	}
	return sums, nil
}

// appendDots appends the encoding of dots, which must be sorted. For each incarnation,
// it writes the 8-byte ID, the number of dots, and their delta-encoded sequence
// numbers.
func appendDots(b []byte, dots []crdt.Dot) []byte {
	for len(dots) > 0 {
		n := 1
		for n < len(dots) && dots[n].Inc == dots[0].Inc {
			n++
		}
		b = binary.BigEndian.AppendUint64(b, uint64(dots[0].Inc))
		b = binary.AppendUvarint(b, uint64(n))
		last := uint64(0)
		for _, d := range dots[:n] {
			b = binary.AppendUvarint(b, d.Seq-last)
			last = d.Seq
		}
		dots = dots[n:]
	}
	return b
}

func parseDots(b []byte, limit int) ([]crdt.Dot, error) {
	var dots []crdt.Dot
	last := crdt.Inc(0)
	for len(b) > 0 {
		if len(b) < 10 {
			return nil, protocolError("peer sent a malformed list of write IDs")
		}
		inc := crdt.Inc(binary.BigEndian.Uint64(b))
		n, k := binary.Uvarint(b[8:])
		if k <= 0 || n == 0 || n > uint64(limit-len(dots)) || n > uint64(len(b)-8-k) || inc <= last {
			return nil, protocolError("peer sent a malformed list of write IDs")
		}
		last, b = inc, b[8+k:]
		seq := uint64(0)
		dots = slices.Grow(dots, int(n))
		for range n {
			more, k := binary.Uvarint(b)
			if k <= 0 || more == 0 || more > math.MaxUint64-seq {
				return nil, protocolError("peer sent a malformed list of write IDs")
			}
			seq, b = seq+more, b[k:]
			dots = append(dots, crdt.Dot{Inc: inc, Seq: seq})
		}
	}
	return dots, nil
}

// A mask is a bitmap with one bit per element of a list.
type mask []byte

func newMask(n int) mask       { return make(mask, (n+7)/8) }
func (m mask) set(i int)       { m[i/8] |= 1 << (i % 8) }
func (m mask) has(i int) bool  { return m[i/8]>>(i%8)&1 != 0 }
func (m mask) fits(n int) bool { return len(m) == (n+7)/8 }
func readMask(d *crdt.Decoder, limit int) (mask, error) {
	b, err := d.Bin((limit + 7) / 8)
	return b, err
}

// cellBytes returns an upper bound on the encoded size of c.
func cellBytes(c *crdt.Cell) int { return 96 + len(c.Key) + len(c.Path) + len(c.Value) }

// A piece is a clock entry, or a part of one that holds only some of the entry's
// intervals (Islands). Splitting lets an entry of any size fit in messages of bounded
// size.
type piece struct {
	inc   crdt.Inc
	entry crdt.Entry
}

func pieceBytes(p piece) int { return 32 + 18*len(p.entry.Islands) }

func appendPieces(out []piece, inc crdt.Inc, e crdt.Entry, maxIslands int) []piece {
	for len(e.Islands) > maxIslands {
		out = append(out, piece{inc, crdt.Entry{Prefix: e.Prefix, Closed: e.Closed, Sealed: e.Sealed, Islands: e.Islands[:maxIslands]}})
		e.Prefix, e.Islands = 0, e.Islands[maxIslands:]
	}
	return append(out, piece{inc, e})
}
