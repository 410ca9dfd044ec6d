package gossip

import (
	"fmt"
	"math"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/summary"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// Message kinds. A frame is a sequence of messages, and each message is an array whose
// first element is its kind. Receivers skip unknown kinds and extra elements.
//
//	hello       [1, token, peer's token, inc, horizon, features]  first message on a link; 0 means unknown
//	op          [2, op]
//	ihave       [3, dots, large]     the sender has these dots; if large, it will not push them
//	graft       [4, dots]            the sender requests these dots
//	summary     [5, hash, count, clock hash, clock count, ask, ms,
//	             last, hash, count, clock hash, clock count, joining, stale, unverified, mode]
//	round       [6, link, id, number, payload]  one message of anti-entropy round id
//	busy        [7, id, ms]          refuses round id; retry after ms
//	abort       [8, link, id]        abandons round id
//	prune       [9, incs]            stop pushing the ops of these origins
//	choke       [10, on]             pause or resume sending ops
//	behind      [11]                 the sender dropped queued ops or stopped pushing
//	beacon      [12, inc, hlc, seq, revision]  an origin's clock; seq and revision only in mirrors
//	ack request [13, origin, generation, applied, synced, flood]
//	acks        [14, origin, [member, applied, synced, ...]]
//	batch       [15, op]             an op with several cells
//
// In a summary, ms is the sender's wall clock, the five optional elements starting at
// last are the cut, and the four elements after it are sent only up to the last one that is
// not zero. A fifth would be mistaken for a cut.
//
// link is the sum of the tokens in both hellos. It lets the receiver recognize and drop
// messages from an earlier link between the same peers.
const (
	kindHello = iota + 1
	kindOp
	kindIHave
	kindGraft
	kindSummary
	kindRound
	kindBusy
	kindAbort
	kindPrune
	kindChoke
	kindBehind
	kindBeacon
	kindAckRequest
	kindAcks
	kindBatch
)

// MessageKinds names the elements of [Stats.Messages].
var MessageKinds = [...]string{
	"hello", "op", "ihave", "graft", "summary", "round", "busy", "abort", "prune", "choke", "behind", "beacon", "ack_request", "acks", "batch",
}

// Message size limits and element counts.
const (
	maxMessageFields = 64
	maxDotSpans      = 1 << 16 // spans in one IHAVE or GRAFT
	maxPrunes        = 1 << 12 // incarnations in one PRUNE
	maxPayload       = 2 << 20 // bytes in an anti-entropy payload: the largest possible cell plus headroom
	maxBusyMs        = 60_000
	defaultFrame     = 64 << 10
	cutFields        = 5  // extra elements in a summary that includes the root without recent ops
	positionFields   = 2  // extra elements in a beacon that includes a strong keyspace's Position
	roundOverhead    = 48 // bytes in an anti-entropy message besides its payload
)

// A summaryMessage is a digest of a whole replica. Peers exchange summaries to detect that
// they differ.
type summaryMessage struct {
	root reconcile.Root
	// ask is a request to the receiver. Only one side of a link, the initiator, starts
	// anti-entropy rounds. If the receiver is the initiator, ask requests a round.
	// Otherwise it requests the receiver's summary.
	ask bool

	wallMs uint64 // the sender's wall clock, in Unix milliseconds
	cut    *cut   // the sender's root without its most recent ops; nil if there are no recent ops

	joining    bool // the sender has not completed its initial sync
	stale      bool // the sender may have missed writes while it was down or cut off; version 0.3 and earlier never set it
	unverified bool // the sender and its peers may not have reached the rest of the cluster; version 0.4 and earlier never set it

	mode summary.Mode
}

// appendUints encodes numbers as an array. It is also used for messages that consist
// only of numbers.
func appendUints[N ~uint64](e *crdt.Encoder, numbers ...N) {
	e.ArrayLen(len(numbers))
	for _, u := range numbers {
		e.Uint(uint64(u))
	}
}

func appendOp(e *crdt.Encoder, op *crdt.Op) {
	if op.Author == "" {
		e.ArrayLen(2)
	} else {
		e.ArrayLen(3) // older versions skip the author
	}
	if len(op.More) > 0 {
		e.Uint(kindBatch)
		e.Batch(op)
	} else {
		e.Uint(kindOp)
		e.Op(op)
	}
	if op.Author != "" {
		e.Str(op.Author)
	}
}

func appendDots(e *crdt.Encoder, kind uint64, d crdt.Dots) {
	e.ArrayLen(2)
	e.Uint(kind)
	e.Dots(d)
}

func appendIHave(e *crdt.Encoder, d crdt.Dots, large bool) {
	if !large {
		appendDots(e, kindIHave, d)
		return
	}
	e.ArrayLen(3)
	e.Uint(kindIHave)
	e.Dots(d)
	e.Bool(true)
}

func appendPrune(e *crdt.Encoder, incs []crdt.Inc) {
	e.ArrayLen(2)
	e.Uint(kindPrune)
	appendUints(e, incs...)
}

func appendChoke(e *crdt.Encoder, on bool) {
	e.ArrayLen(2)
	e.Uint(kindChoke)
	e.Bool(on)
}

func appendSummary(e *crdt.Encoder, s summaryMessage) {
	fields := 7
	if s.cut != nil {
		fields += cutFields
	}
	flags := []bool{s.joining, s.stale, s.unverified}
	if s.mode != 0 {
		fields++
	}
	for s.mode == 0 && len(flags) > 0 && !flags[len(flags)-1] {
		flags = flags[:len(flags)-1]
	}
	e.ArrayLen(fields + len(flags))
	e.Uint(kindSummary)
	appendRoot(e, s.root)
	e.Bool(s.ask)
	e.Uint(s.wallMs)
	if s.cut != nil {
		e.Uint(uint64(s.cut.last))
		appendRoot(e, s.cut.root)
	}
	for _, flag := range flags {
		e.Bool(flag)
	}
	if s.mode != 0 {
		e.Uint(uint64(s.mode))
	}
}

func appendRoot(e *crdt.Encoder, r reconcile.Root) {
	e.Uint(r.Data.Hash)
	e.Uint(r.Data.Count)
	e.Uint(r.Clock.Hash)
	e.Uint(r.Clock.Count)
}

// An envelope is the header of an anti-entropy message. It identifies the connection
// (link), the round on that connection (id), and the message's position among those
// that the sender has sent in the round (number).
type envelope struct{ link, id, number uint64 }

func appendRoundMessage(e *crdt.Encoder, env envelope, payload []byte) {
	e.ArrayLen(5)
	e.Uint(kindRound)
	e.Uint(env.link)
	e.Uint(env.id)
	e.Uint(env.number)
	e.Bin(payload)
}

// decodeHeader decodes the start of a message, and returns its kind and the number of
// elements that follow.
func decodeHeader(d *crdt.Decoder) (kind uint64, fields int, err error) {
	n, err := d.ArrayLen(maxMessageFields)
	if err != nil {
		return 0, 0, err
	}
	if n == 0 {
		return 0, 0, fmt.Errorf("%w: gossip message is empty and has no message type", crdt.ErrCodec)
	}
	kind, err = d.Uint()
	return kind, n - 1, err
}

// decodeIncs decodes the list of incarnations in a PRUNE message.
func decodeIncs(d *crdt.Decoder) ([]crdt.Inc, error) {
	n, err := d.ArrayLen(maxPrunes)
	if err != nil {
		return nil, err
	}
	incs := make([]crdt.Inc, 0, min(n, 64)) // n is untrusted, so limit the preallocation
	for range n {
		inc, err := d.Uint()
		if err != nil {
			return nil, err
		}
		incs = append(incs, crdt.Inc(inc))
	}
	return incs, nil
}

// decodeUints decodes one unsigned integer into each of the given pointers.
func decodeUints(d *crdt.Decoder, into ...*uint64) error {
	for _, p := range into {
		u, err := d.Uint()
		if err != nil {
			return err
		}
		*p = u
	}
	return nil
}

// decodeSummary decodes a summary. The counter *more holds the number of optional
// elements left in the message, and decodeSummary subtracts the number that it reads.
func decodeSummary(d *crdt.Decoder, more *int) (s summaryMessage, err error) {
	if err = decodeRoot(d, &s.root); err != nil {
		return s, err
	}
	if s.ask, err = d.Bool(); err != nil {
		return s, err
	}
	if s.wallMs, err = d.Uint(); err != nil {
		return s, err
	}
	if *more >= cutFields {
		*more -= cutFields
		var last uint64
		c := &cut{}
		if err = decodeUints(d, &last); err == nil {
			err = decodeRoot(d, &c.root)
		}
		c.last, s.cut = int64(min(last, math.MaxInt64)), c
	}
	for _, flag := range [...]*bool{&s.joining, &s.stale, &s.unverified} {
		if err == nil && *more > 0 {
			*more--
			*flag, err = d.Bool()
		}
	}
	if err == nil && *more > 0 {
		*more--
		err = decodeUints(d, (*uint64)(&s.mode))
	}
	return s, err
}

func decodeRoot(d *crdt.Decoder, r *reconcile.Root) error {
	return decodeUints(d, &r.Data.Hash, &r.Data.Count, &r.Clock.Hash, &r.Clock.Count)
}

// decodeEnvelope decodes an anti-entropy message. The payload aliases the decoder's
// buffer.
func decodeEnvelope(d *crdt.Decoder) (env envelope, payload []byte, err error) {
	if err = decodeUints(d, &env.link, &env.id, &env.number); err != nil {
		return env, nil, err
	}
	payload, err = d.Shared(maxPayload)
	return env, payload, err
}

// requiredFields returns the minimum number of elements after the kind in a message of
// the given kind, or -1 if the kind is unknown.
func requiredFields(kind uint64) int {
	switch kind {
	case kindBehind:
		return 0
	case kindOp, kindBatch, kindIHave, kindGraft, kindPrune, kindChoke:
		return 1
	case kindHello, kindBusy, kindAbort, kindBeacon, kindAcks:
		return 2
	case kindRound:
		return 4
	case kindAckRequest:
		return 5
	case kindSummary:
		return 6
	}
	return -1
}

// The bits in the last element of a hello.
const (
	featurePositionRequests = 1 << iota // see link.asksForPositions
	featureChoosesSource                // see link.choosesSource
)
