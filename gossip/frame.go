package gossip

import (
	"fmt"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
)

func malformed(what string) error { return fmt.Errorf("%w: corrupt data: %s", crdt.ErrCodec, what) }

// ready reports whether NextFrame has anything to send on l.
func (r *Replicator) ready(l *link) bool {
	return !l.broken && (l.hasControl() || l.needsCatchUp() || !l.choked && (l.ops.Pending() && !r.opsHeld() || r.roundReady(l)))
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
		r.requestRound(l, rounds.Behind, 0)
		r.startRounds()
	}
	if l.hasPruned && l.ops.Len() > 0 {
		r.unqueuePruned(l)
	}
	r.enc.Reset(buf)
	full := len(buf) + limit
	if since, waits := l.have.Waiting(); waits && r.nowNs-since >= r.announceEvery(l) && r.ready(l) { // the announcements ride on this frame
		l.have.Flush()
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
	if l.control.Take(outbox.Hello) {
		appendUints(r.enc, kindHello, l.mine, l.theirs, uint64(r.replica.Inc()), uint64(r.replica.Clock().Horizon()), featurePositionRequests|featureChoosesSource)
	}
	if l.control.Take(outbox.Choke) {
		if r.choked {
			r.stats.ChokesSent++
		}
		appendChoke(r.enc, r.choked)
	}
	if l.control.Take(outbox.Behind) {
		r.stats.BehindSent++
		appendUints(r.enc, uint64(kindBehind))
	}
	if writers := l.control.TakePrunes(); len(writers) > 0 { // send PRUNE first, because a GRAFT in the same frame may undo it
		r.stats.PrunesSent += int64(len(writers))
		appendPrune(r.enc, writers)
	}
	if round, ok := l.control.TakeAbort(); ok {
		appendUints(r.enc, kindAbort, l.token(), round)
	}
	if round, ms, ok := l.control.TakeBusy(); ok {
		r.stats.BusySent++
		appendUints(r.enc, kindBusy, round, ms)
	}
	if l.summaries.Pending() {
		r.sendSummary(l)
	}
	batch, large := l.have.Take()
	r.stats.IHavesSent += int64(dotset.Size(batch) + dotset.Size(large))
	if len(batch) > 0 {
		appendIHave(r.enc, batch, false)
	}
	if len(large) > 0 {
		appendIHave(r.enc, large, true)
	}
	if dots := l.control.TakeGrafts(); len(dots) > 0 {
		r.stats.GraftsSent++
		appendDots(r.enc, kindGraft, dots)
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
	if dots := l.ops.TakeRequests(); len(dots) > 0 {
		r.serveGrafts(l, dots)
	}
	send := func(op *crdt.Op) bool {
		if r.enc.Len() != from && r.enc.Len()+outbox.OpBytes(op) > full { // any op fits in an empty frame
			return false
		}
		appendOp(r.enc, op)
		r.stats.OpsSent++
		return true
	}
	first := l.ops.TakeTurn(r.roundReady(l))
	if first == outbox.LaneLarge && l.ops.SendLarge(send) {
		r.stats.LargeSent++
	} else if first == outbox.LaneRound {
		r.appendRoundMessages(l, from, full)
	}
	l.ops.SendSmall(send)
	if first != outbox.LaneLarge && !l.ops.HasSmall() && l.ops.SendLarge(send) {
		r.stats.LargeSent++
	}
	if !l.ops.Pending() {
		r.appendRoundMessages(l, from, full)
	}
}
