package gossip

import (
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
)

// readMessage decodes and handles the next message in r.dec.
func (r *Replicator) readMessage(l *link) error {
	kind, fields, err := decodeHeader(r.dec)
	if err != nil {
		return err
	}
	want := requiredFields(kind)
	if want < 0 {
		r.stats.DropUnknownKind++
		return r.dec.Skip(fields)
	}
	if fields < want {
		return malformed("gossip message has too few elements for its type")
	}
	r.stats.Messages[kind-kindHello]++
	more := fields - want
	if err := r.dispatch(l, kind, &more); err != nil {
		return err
	}
	r.processChanges()
	return r.dec.Skip(more)
}

// dispatch decodes and handles the body of a message of a known kind. *more is the
// number of optional elements in the message, and dispatch decrements it for each one
// that it reads. The caller must skip the rest, which this version does not understand.
func (r *Replicator) dispatch(l *link, kind uint64, more *int) error {
	d := r.dec
	switch kind {
	case kindHello:
		var theirs, mine, inc, horizon, features uint64
		err := decodeUints(d, &theirs, &mine)
		for _, optional := range []*uint64{&inc, &horizon, &features} {
			if err == nil && *more > 0 {
				*more--
				err = decodeUints(d, optional)
			}
		}
		if err == nil {
			r.handleHello(l, theirs, mine)
			l.peerInc, l.asksForPositions = crdt.Inc(inc), features&featurePositionRequests != 0
			l.choosesSource = features&featureChoosesSource != 0
			r.checkPeerHorizon(l.peerInc, crdt.Inc(horizon))
		}
		return err
	case kindOp, kindBatch:
		decode := (*crdt.Decoder).Op
		if kind == kindBatch {
			decode = (*crdt.Decoder).Batch
		}
		op, err := decode(d)
		if err == nil && *more > 0 {
			*more--
			op.Author, err = d.Str(maxAuthor)
		}
		if err == nil {
			r.handleOp(l, op)
		}
		return err
	case kindIHave:
		dots, err := d.Dots(maxDotSpans)
		large := false
		if err == nil && *more > 0 {
			*more--
			large, err = d.Bool()
		}
		if err == nil {
			r.handleIHave(l, dots, large)
		}
		return err
	case kindGraft:
		dots, err := d.Dots(maxDotSpans)
		if err == nil {
			r.handleGraft(l, dots)
		}
		return err
	case kindSummary:
		s, err := decodeSummary(d, more)
		if err == nil {
			r.handleSummary(l, s)
		}
		return err
	case kindRound:
		env, payload, err := decodeEnvelope(d)
		if err == nil {
			err = r.handleRoundMessage(l, env, payload)
		}
		return err
	case kindBusy:
		var id, ms uint64
		err := decodeUints(d, &id, &ms)
		if err == nil {
			r.handleBusy(l, id, min(ms, maxBusyMs))
		}
		return err
	case kindPrune:
		incs, err := decodeIncs(d)
		if err == nil {
			r.handlePrune(l, incs)
		}
		return err
	case kindChoke:
		on, err := d.Bool()
		if err == nil {
			l.choked = on
		}
		return err
	case kindBehind:
		r.handleBehind(l)
		return nil
	case kindBeacon:
		b, err := decodeBeacon(d, more)
		if err == nil {
			r.handleBeacon(l, b)
		}
		return err
	case kindAckRequest:
		a, err := decodeAckRequest(d)
		if err == nil {
			r.handleAckRequest(l, a)
		}
		return err
	case kindAcks:
		origin, rows, err := decodeRows(d)
		if err == nil {
			r.handleAcks(origin, rows)
		}
		return err
	default: // kindAbort
		var token, id uint64
		err := decodeUints(d, &token, &id)
		if err == nil {
			r.handleAbort(l, token, id)
		}
		return err
	}
}

// handleHello handles a hello message. Each side identifies the link by a random token:
// theirs is the peer's token, and mine is what the peer believes ours to be.
//
// If a second hello carries a different token, one of the two hellos belongs to an
// earlier link. This node assumes that the later one is current, and aborts any
// anti-entropy round that uses the old token. If the assumption is wrong, the peer sees
// the wrong token in our next message and resends its hello.
func (r *Replicator) handleHello(l *link, theirs, mine uint64) {
	if mine != l.mine { // the peer does not have our current token
		l.control.Raise(outbox.Hello)
	}
	if l.gotHello && l.theirs == theirs {
		return
	}
	if l.gotHello { // the peer's replica was replaced and has lost this link's state
		r.abortRound(l)
		r.tree.resetLink(l)
		r.wants.expedite(r.nowNs)
		l.choked, l.skipsPositions = false, false
		l.summaries.Restart()
		r.chooseWitnesses()
		if r.choked {
			l.control.Raise(outbox.Choke)
		}
		r.ackLinkUp(l)
	}
	l.gotHello, l.theirs = true, theirs
	r.sendFirstPosition(l)
}

// handleOp applies an op that arrived on l and forwards it to other peers. In a
// causally ordered keyspace, it buffers the op instead.
func (r *Replicator) handleOp(l *link, op *crdt.Op) {
	r.stats.OpsReceived++
	if r.rejectOp(op) {
		return
	}
	r.checkSpan(crdt.Span{Inc: op.Dot.Inc, Lo: op.Dot.Seq, Hi: op.Dot.Seq})
	r.checkDots(op.Covers)
	r.checkDots(op.Removes)
	if op.Seen != nil {
		r.checkDots(*op.Seen)
	}
	r.noteHLC(op.HLC)
	if r.causal.on {
		r.receiveCausal(l, op)
		return
	}
	before := r.data.Root()
	if !r.apply(op) {
		r.stats.OpsDuplicate++
		r.noteDuplicateOp(l, op)
		return
	}
	r.processChanges()
	r.noteOps(before, op)
	r.noteDelivered(l, r.tree.touch(op.Dot.Inc))
	r.noteLag(op.Dot.Inc, op.HLC)
	r.broadcast(l, op)
}

// apply applies op to the replica, following the rules for a mirror or for causal order
// if necessary. It reports whether the op was new.
func (r *Replicator) apply(op *crdt.Op) (fresh bool) {
	if r.mirror.origin != 0 {
		return r.applyInOrder(op)
	}
	if r.causal.on {
		r.resolveBuffered(op)
	}
	return r.replica.Apply(op)
}

// checkDots detects writes in d that another process made under this replica's writer
// ID; see checkSpan.
func (r *Replicator) checkDots(d crdt.Dots) {
	for _, sp := range d {
		r.checkSpan(sp)
	}
}

// checkSpan detects writes that carry this replica's writer ID (incarnation) but were
// not made here. They mean that another process, for example one with a copy of our
// state, has used the same ID. Those writes are kept, but this replica must switch to a
// new ID before it writes again.
func (r *Replicator) checkSpan(sp crdt.Span) {
	if sp.Inc == r.replica.Inc() && sp.Hi > r.replica.Seq() && !r.mustRenew {
		r.mustRenew = true
		r.stats.ForeignDots++
	}
}

// checkOwn checks whether this replica may still write under its current writer ID
// (incarnation). It sets mustRenew, which forces a new ID, in two cases:
//   - The cluster has recorded that the process with this ID has ended.
//   - The replica has learned of writes that another process made under the ID.
func (r *Replicator) checkOwn() {
	inc := r.replica.Inc()
	en := r.replica.Clock().Entry(inc)
	r.checkSpan(crdt.Span{Inc: inc, Lo: 1, Hi: en.Max()})
	if en.Closed {
		r.mustRenew = true
	}
	if r.replica.PendingLen() > 0 {
		r.checkDots(r.replica.Pending())
	}
}
