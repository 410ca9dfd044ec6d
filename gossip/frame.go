package gossip

import (
	"fmt"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

func malformed(what string) error { return fmt.Errorf("%w: corrupt data: %s", crdt.ErrCodec, what) }

// ready reports whether NextFrame has anything to send on l.
func (r *Replicator) ready(l *link) bool {
	return !l.broken && (l.hasControl() || l.needsCatchUp() || !l.choked && (l.hasOps() && !r.opsHeld() || r.roundReady(l)))
}

// A lane is a class of traffic on a link: small ops, large ops or anti-entropy
// messages. The lanes take turns so that none starves.
type lane uint8

const (
	laneNone lane = iota
	laneSmall
	laneLarge
	laneRound
)

// nextLane returns the lane that goes first in the next frame. Small ops lead every
// other frame, so they never wait behind more than one large op or one frame of other
// traffic. Large ops and anti-entropy messages alternate in the remaining frames.
func (l *link) nextLane(roundReady bool) lane {
	small, large := l.hasSmallOps(), l.large.len() > 0
	switch {
	case small && (l.lastLane != laneSmall || !large && !roundReady):
		return laneSmall
	case large && (l.lastBulkLane != laneLarge || !roundReady):
		return laneLarge
	case roundReady:
		return laneRound
	}
	return laneNone
}

// NextFrame appends the next frame payload for peer to buf. The payload holds control
// messages, ops and anti-entropy messages up to about limit bytes, but a single op or
// message may exceed the limit. If there is nothing to send or no link to peer,
// NextFrame returns buf unchanged and false.
func (r *Replicator) NextFrame(now time.Time, peer PeerID, buf []byte, limit int) (frame []byte, ok bool) {
	r.beginCall(now)
	l := r.links[peer]
	if l == nil || l.broken {
		return buf, false
	}
	l.frameLimit = limit
	ops := r.stats.OpsSent
	// The send queue overflowed earlier and the link is writable again. Start an
	// anti-entropy round to transfer the dropped ops.
	if l.needsCatchUp() {
		r.requestRound(l, needBehind, 0)
		r.startRounds()
	}
	if l.hasPruned && l.queuedOps() > 0 {
		r.unqueuePruned(l)
	}
	r.enc.Reset(buf)
	full := len(buf) + limit
	if r.ready(l) && len(l.have) > 0 && r.nowNs-l.haveAt >= r.announceEvery(l) { // the announcements ride on this frame
		l.haveDue = true
	}
	r.appendControl(l)
	if !l.choked && !r.opsHeld() {
		r.appendLanes(l, len(buf), full)
	}
	frame = r.enc.Bytes()
	r.enc.Reset(nil) // the caller owns the frame; drop the encoder's reference
	r.updateQueuedBytes(l)
	r.chargeBudget()
	if len(frame) == len(buf) {
		l.awake = false
		return buf, false
	}
	r.stats.FramesSent++
	r.stats.BytesSent += int64(len(frame) - len(buf))
	if !l.near {
		r.stats.OpsSentFar += r.stats.OpsSent - ops
		r.stats.BytesSentFar += int64(len(frame) - len(buf))
	}
	return frame, true
}

func (r *Replicator) appendControl(l *link) {
	if l.helloDue {
		l.helloDue = false
		appendUints(r.enc, kindHello, l.mine, l.theirs, uint64(r.replica.Inc()), uint64(r.replica.Clock().Horizon()), featurePositionRequests)
	}
	if l.chokeDue {
		l.chokeDue = false
		if r.choked {
			r.stats.ChokesSent++
		}
		appendChoke(r.enc, r.choked)
	}
	if l.behindDue {
		l.behindDue = false
		r.stats.BehindSent++
		appendUints(r.enc, uint64(kindBehind))
	}
	if len(l.prune) > 0 { // send PRUNE first, because a GRAFT in the same frame may undo it
		r.stats.PrunesSent += int64(len(l.prune))
		appendPrune(r.enc, l.prune)
		l.prune, l.pruneDue = l.prune[:0], false
	}
	if l.abortDue {
		l.abortDue = false
		appendUints(r.enc, kindAbort, l.token(), l.abortID)
	}
	if l.busyDue {
		l.busyDue = false
		r.stats.BusySent++
		appendUints(r.enc, kindBusy, l.busyID, l.busyMs)
	}
	if l.summaryDue {
		r.sendSummary(l)
	}
	if l.haveDue {
		dots := dotsOf(l.have)
		l.have, l.haveDue = l.have[:0], false
		r.stats.IHavesSent += int64(size(dots))
		appendIHave(r.enc, dots, false)
	}
	if len(l.haveLarge) > 0 {
		dots := dotsOf(l.haveLarge)
		l.haveLarge = l.haveLarge[:0]
		r.stats.IHavesSent += int64(size(dots))
		appendIHave(r.enc, dots, true)
	}
	if len(l.graft) > 0 {
		r.stats.GraftsSent++
		appendDots(r.enc, kindGraft, l.graft)
		l.graft = nil
	}
	for _, b := range l.beacons {
		r.stats.BeaconsSent++
		appendBeacon(r.enc, b)
	}
	l.beacons = l.beacons[:0]
	r.appendAcks(l)
}

// appendLanes fills the current frame with ops and anti-entropy messages. The argument
// from is the encoder offset at which the frame starts, and the argument full is the
// offset at which the frame reaches its size limit.
func (r *Replicator) appendLanes(l *link, from, full int) {
	if len(l.wanted) > 0 && len(l.replies) == 0 {
		r.serveGrafts(l)
	}
	first := l.nextLane(r.roundReady(l))
	switch l.lastLane = first; first {
	case laneLarge:
		l.lastBulkLane = first
		r.appendLarge(l, from, full)
	case laneRound:
		l.lastBulkLane = first
		r.appendRoundMessages(l, from, full)
	}
	r.appendSmall(l, from, full)
	if first != laneLarge && !l.hasSmallOps() {
		r.appendLarge(l, from, full)
	}
	if !l.hasOps() {
		r.appendRoundMessages(l, from, full)
	}
}

// fits reports whether op fits in the current frame. Any op fits in an empty frame.
func (r *Replicator) fits(op *crdt.Op, from, full int) bool {
	return r.enc.Len() == from || r.enc.Len()+opBytes(op) <= full
}

// appendSmall appends small ops until the frame is full, alternating between ops that
// the peer requested and ops from the send queue.
func (r *Replicator) appendSmall(l *link, from, full int) {
	for moved := true; moved; {
		moved = false
		if len(l.replies) > 0 && r.fits(l.replies[0], from, full) {
			appendOp(r.enc, l.replies[0])
			r.stats.OpsSent++
			l.replies[0] = nil
			if l.replies = l.replies[1:]; len(l.replies) == 0 {
				l.replies = nil
			}
			moved = true
		}
		if op := l.queue.peek(); op != nil && r.fits(op, from, full) {
			appendOp(r.enc, op)
			r.stats.OpsSent++
			l.queue.pop()
			moved = true
		}
	}
}

// appendLarge appends the next large op if it fits in the frame.
func (r *Replicator) appendLarge(l *link, from, full int) {
	if op := l.large.peek(); op != nil && r.fits(op, from, full) {
		appendOp(r.enc, op)
		r.stats.OpsSent++
		r.stats.LargeSent++
		l.large.pop()
	}
}
