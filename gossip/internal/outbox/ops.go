// Package outbox holds what a replicator has yet to send on one link. Output is kept as flags and queues,
// and is encoded only when the link can take a frame, so a slow link coalesces it.
//
// The zero value of each type is empty. No type is safe for concurrent use.
package outbox

import (
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// Ops holds the ops that are pushed to a peer, and those that the peer has requested.
type Ops struct {
	small, large queue
	requested    crdt.Dots  // not looked up yet
	replies      []*crdt.Op // the small ones among the requested ops
	lastLane     Lane       // went first in the previous frame
	lastBulkLane Lane       // which of LaneLarge and LaneRound most recently went first
}

// Push queues op. A large op goes in a separate queue, where small ops can overtake it. An op with
// causal dependencies must not be overtaken, so it stays in the main queue.
func (o *Ops) Push(op *crdt.Op, large bool) {
	if large && op.Seen == nil {
		o.large.push(op)
	} else {
		o.small.push(op)
	}
}

// Len returns the number of queued ops. It excludes the replies.
func (o *Ops) Len() int { return o.small.len() + o.large.len() }

// LargeLen returns the number of ops in the queue for large ops.
func (o *Ops) LargeLen() int { return o.large.len() }

// Bytes returns the approximate encoded size of the queued ops.
func (o *Ops) Bytes() int { return o.small.bytes + o.large.bytes }

// Coalesced returns how many ops have ever been merged into others.
func (o *Ops) Coalesced() int64 { return o.small.coalesced + o.large.coalesced }

// Exceeds reports whether the queues should be dropped in favor of an anti-entropy round.
func (o *Ops) Exceeds(maxOps, maxBytes int) bool {
	return o.Len() > maxOps || o.Bytes() > maxBytes || o.small.spans+o.large.spans > MaxCovers
}

// Drop discards the queued ops.
func (o *Ops) Drop() {
	o.small.reset()
	o.large.reset()
}

// Extract removes and returns the queued ops for which match returns true.
func (o *Ops) Extract(match func(*crdt.Op) bool) []*crdt.Op {
	return append(o.small.extract(match), o.large.extract(match)...)
}

// Withdraw removes a small op, and reports whether it was queued. It does not search a long queue.
func (o *Ops) Withdraw(dot crdt.Dot) bool {
	return o.small.len() <= coalesceAbove && len(o.small.extract(func(op *crdt.Op) bool { return op.Dot == dot })) > 0
}

// HasLarge reports whether op is in the queue for large ops.
func (o *Ops) HasLarge(op *crdt.Op) bool { return slices.Contains(o.large.ops, op) }

// Request notes that the peer has requested dots. Requests accumulate, so that one lookup answers them all.
func (o *Ops) Request(dots crdt.Dots) { o.requested = o.requested.Union(dots) }

// RequestedSpans returns the number of spans that wait for a lookup.
func (o *Ops) RequestedSpans() int { return len(o.requested) }

// TakeRequests returns the dots to look up. It returns none while earlier replies are waiting.
func (o *Ops) TakeRequests() (dots crdt.Dots) {
	if len(o.replies) == 0 {
		dots, o.requested = o.requested, nil
	}
	return dots
}

// Reply queues a small op that the peer has requested.
func (o *Ops) Reply(op *crdt.Op) { o.replies = append(o.replies, op) }

// HasSmall reports whether small ops or requests are waiting.
func (o *Ops) HasSmall() bool { return o.small.len()+len(o.replies)+len(o.requested) > 0 }

// Pending reports whether any ops or requests are waiting.
func (o *Ops) Pending() bool { return o.HasSmall() || o.large.len() > 0 }

// A Lane is a class of traffic on a link. The lanes take turns so that none starves.
type Lane uint8

// The lanes.
const (
	LaneNone Lane = iota
	LaneSmall
	LaneLarge
	LaneRound // anti-entropy messages
)

// TakeTurn returns the lane that goes first in the next frame. Small ops lead every other frame, so they
// never wait behind more than one large op or one frame of other traffic. Large ops and anti-entropy
// messages alternate in the remaining frames.
func (o *Ops) TakeTurn(roundReady bool) Lane {
	small, large := o.HasSmall(), o.large.len() > 0
	switch {
	case small && (o.lastLane != LaneSmall || !large && !roundReady):
		o.lastLane = LaneSmall
	case large && (o.lastBulkLane != LaneLarge || !roundReady):
		o.lastLane, o.lastBulkLane = LaneLarge, LaneLarge
	case roundReady:
		o.lastLane, o.lastBulkLane = LaneRound, LaneRound
	default:
		o.lastLane = LaneNone
	}
	return o.lastLane
}

// SendSmall offers replies and small ops in turn to send, and removes those that it accepts.
func (o *Ops) SendSmall(send func(*crdt.Op) bool) {
	for moved := true; moved; {
		moved = false
		if len(o.replies) > 0 && send(o.replies[0]) {
			o.replies[0] = nil
			o.replies = o.replies[1:]
			moved = true
		}
		if op := o.small.peek(); op != nil && send(op) {
			o.small.pop()
			moved = true
		}
	}
	if len(o.replies) == 0 {
		o.replies = nil
	}
}

// SendLarge offers the next large op to send, and reports whether it was accepted.
func (o *Ops) SendLarge(send func(*crdt.Op) bool) bool {
	op := o.large.peek()
	if op == nil || !send(op) {
		return false
	}
	o.large.pop()
	return true
}
