package gossip

import (
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/dotset"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
	"github.com/meshkv/meshkv/gossip/internal/rounds"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// Limits and delays of anti-entropy rounds.
const (
	maxPendingDots = 1 << 20 // pending removals accepted from a peer in one round
	// maxSeq is a sequence number that no writer can reach: that would take 8 years at
	// a million writes per second, and every writer starts over under a new ID after a
	// week.
	//
	// A peer's version vector (clock) with a higher number is therefore corrupt, and is
	// rejected. Merging it would mark that writer's future writes as already seen and
	// deleted.
	maxSeq = 1 << 48
	// minRoundMessage is the lowest size limit for an anti-entropy message, however
	// small the frames are.
	minRoundMessage = 1 << 10
	busyMs          = 200 // minimum retry delay in a BUSY reply; jitter raises it up to fourfold
)

// errRound means that the peer violated the anti-entropy protocol.
var errRound = errors.New("peer violated the anti-entropy protocol")

// A syncRound is one anti-entropy round with the peer of a link. It is discarded when
// the link goes down.
type syncRound struct {
	id             uint64
	core           *reconcile.Session
	slots          Pace // holds the round's concurrency slot
	outbound       bool
	bootstrap      bool // this replica was empty when the round started
	catchUp        bool // the round can make this stale replica current
	bulk           bool // the peer had many more cells when the round started; see bulkCells
	paced          bool
	peerStanding   standing // of the peer when the round started
	sent, received uint64
	startedAt      int64
	activeAt       int64
	next           []byte // next message to send, already taken from core
	decided        bool   // the round's deletes have been applied, or blocked as a suspected mass deletion
	blocked        bool   // the round's deletes were blocked as a suspected mass deletion

	// checkedStats and checkedAt are the transfer totals and the time at the last call
	// of sourceTooSlow, which uses them to measure the speed of a bootstrap.
	checkedStats reconcile.Stats
	checkedAt    int64

	differs []Difference // sample of the differences found
}

// requestRound schedules an anti-entropy round on l, to start after delay at the earliest.
func (r *Replicator) requestRound(l *link, why rounds.Need, delay time.Duration) {
	l.rounds.Request(why, r.nowNs+int64(delay))
}

// requestRepair schedules a round on l for announced writes that a GRAFT cannot fetch.
//
// Writes that arrived in a round are such writes, so in a sparse topology one round leads to
// another at every node. A round's cost grows with the number of writers. While nodes keep
// joining, each round on a link therefore covers at least rounds.MinCooldown.
func (r *Replicator) requestRepair(l *link) {
	var delay int64
	switch {
	case l.role != RoleTree:
	case l.round != nil:
		delay = rounds.MinCooldown
	case l.rounds.ConcludedAt() != 0:
		delay = max(0, l.rounds.ConcludedAt()+rounds.MinCooldown-r.nowNs)
	}
	r.requestRound(l, rounds.Graft, time.Duration(delay))
}

// startRounds starts the anti-entropy rounds that are due, within the concurrency
// limits. On links where the peer is the initiator, it asks the peer to start the
// round.
func (r *Replicator) startRounds() {
	var source *link
	var wait, chosen bool
	for _, l := range r.sortedLinks {
		if !r.mayStart(l) {
			continue
		}
		if r.isSource(l) {
			if !chosen {
				source, wait = r.bootstrapSource()
				chosen = true
			}
			if wait || l != source {
				continue
			}
		}
		if !l.initiator {
			l.summaries.Ask()
			l.rounds.Postpone(r.nowNs + r.summaryEvery(l))
			// This replica is empty or stale, and has asked the peer to fill it. If the peer does
			// not start the round by the deadline, try other peers before asking this
			// one again.
			if l == source {
				every := int64(r.cfg.Limits.SummaryEvery)
				r.sourceDeadline = r.nowNs + every
				l.rounds.Postpone(r.nowNs + 3*every)
			}
			r.wake(l)
			continue
		}
		if !r.acquireRoundSlot(l, true) {
			continue
		}
		if r.summaryStale(l) {
			r.slotsFor(l).End(true)
			l.summaries.Ask()
			l.rounds.Check(r.nowNs + r.summaryEvery(l))
			r.wake(l)
			continue
		}
		id := l.rounds.NextID()
		r.attachRound(l, &syncRound{id: id, outbound: true, core: reconcile.Open(id, r.cfg.Seed, r.snapshot())})
		r.stats.SessionsOpened++
		r.wake(l)
	}
}

// mayStart reports whether l needs an anti-entropy round and is allowed to start one
// now.
func (r *Replicator) mayStart(l *link) bool {
	return l.rounds.Due(r.nowNs) && l.round == nil && l.gotHello && !l.broken && !l.choked && !r.choked && !r.tooOld && !r.defersDistantRound(l)
}

// summaryStale reports whether either replica may have changed since the peer last sent
// its summary (its Merkle roots). If so, the caller asks for a fresh summary instead of
// starting an anti-entropy round, because the replicas may match by now. For example,
// when many peers have the same missing writes, one round fetches them, and rounds with
// the other peers become unnecessary.
//
// An empty replica skips this check so that it is filled sooner.
func (r *Replicator) summaryStale(l *link) bool {
	need, _ := l.rounds.Need()
	switch {
	case need == rounds.Operator, need == rounds.Confirm, !l.summaries.Heard(), l.summaries.HeardAt() == r.nowNs, r.replica.Cells().Len() == 0:
		return false
	}
	return need == rounds.Retry || !l.summaries.ComparedWith(r.root())
}

// attachRound makes round the active anti-entropy round of l.
func (r *Replicator) attachRound(l *link, round *syncRound) {
	round.slots = r.slotsFor(l)
	round.bootstrap = r.replica.Cells().Len() == 0
	round.catchUp = r.join.canCatchUpFrom(l.standing)
	round.bulk = r.lacksBulk(l)
	round.core.ScaleWindow(l.windowScale())
	round.paced = !round.bootstrap && !l.summaries.PeerEmpty()
	round.peerStanding = l.standing
	round.startedAt, round.activeAt, round.checkedAt = r.nowNs, r.nowNs, r.nowNs
	l.rounds.Begin()
	l.round = round
}

// detachRound removes the active round from l and releases its concurrency slot. l must
// have a round.
func (r *Replicator) detachRound(l *link) {
	l.round.slots.End(l.round.outbound)
	l.round = nil
}

// acquireRoundSlot reserves a concurrency slot for a new anti-entropy round, and
// reports whether the round may start. While one peer is sending this replica its
// initial data, no other round may run, so that the same data does not arrive twice.
func (r *Replicator) acquireRoundSlot(l *link, outbound bool) bool {
	return !r.damaged && !r.tooOld && !r.bootstrapping() && r.slotsFor(l).Begin(outbound)
}

// handleRoundMessage handles one anti-entropy message. It returns an error only for a
// malformed payload. A protocol violation aborts the round instead.
func (r *Replicator) handleRoundMessage(l *link, env envelope, payload []byte) error {
	switch {
	case !l.gotHello:
		r.stats.DropBeforeHello++
		return nil
	case env.link != l.token(): // the message belongs to an earlier connection, or the peer missed our latest hello
		r.stats.DropStaleSession++
		l.control.Raise(outbox.Hello)
		return nil
	}
	r.stats.SessionBytesReceived += int64(len(payload))
	round := l.round
	if round == nil || round.id != env.id {
		if env.number != 0 || l.initiator {
			r.stats.DropStaleSession++
			return nil
		}
		if round = r.acceptRound(l, env.id); round == nil {
			return nil
		}
	}
	switch {
	case env.number < round.received: // duplicate message
		r.stats.DropStaleSession++
		return nil
	case env.number > round.received: // an earlier message was lost
		r.abortRound(l)
		return nil
	}
	round.received++
	round.activeAt = r.nowNs
	if err := round.core.Step(payload); err != nil {
		if errors.Is(err, crdt.ErrCodec) {
			return err
		}
		r.abortRound(l)
		return nil
	}
	for cells := range slices.Chunk(round.core.TakeProvided(), prefetchCells) {
		r.replica.Cells().Warm(len(cells), func(i int) string { return cells[i].Key })
		for _, c := range cells {
			if len(round.differs) < maxDifferences/2 {
				round.differs = append(round.differs, Difference{Dot: c.Dot, Key: c.Key})
			}
			r.provide(c)
		}
	}
	r.processChanges()
	r.advanceRound(l)
	return nil
}

// advanceRound applies the result of the anti-entropy round on l if all of the peer's
// data has arrived, and ends the round if nothing is left to send.
func (r *Replicator) advanceRound(l *link) {
	round := l.round
	if round == nil {
		return
	}
	if err := r.conclude(l, round); err != nil {
		r.abortRound(l)
		return
	}
	r.finishRound(l)
}

// acceptRound accepts a round that the peer has started, or queues a BUSY reply and
// returns nil. A peer runs at most one round per link, so any older round on l has been
// abandoned.
func (r *Replicator) acceptRound(l *link, id uint64) *syncRound {
	if l.round != nil {
		r.failRound(l)
	}
	if r.defersDistantRound(l) || !r.acquireRoundSlot(l, false) {
		l.divergence.busyAt = r.nowNs
		l.control.Busy(id, busyMs+r.cfg.Rand.Uint64N(3*busyMs))
		return nil
	}
	round := &syncRound{id: id, core: reconcile.Accept(id, r.cfg.Seed, r.snapshot())}
	r.attachRound(l, round)
	r.stats.SessionsAccepted++
	return round
}

// provide adds a cell received through anti-entropy to the replica. The cell is
// readable immediately, but is marked as seen in the clock only when the round
// concludes. In a causally ordered keyspace, the cell also stays unreadable until then.
func (r *Replicator) provide(c *crdt.Cell) {
	if r.rejectCell(c) {
		return
	}
	r.checkSpan(crdt.Span{Inc: c.Dot.Inc, Lo: c.Dot.Seq, Hi: c.Dot.Seq})
	r.noteHLC(c.HLC)
	if r.causal.on && r.bufferCell(c) || !r.causal.on && r.replica.Provide(c) {
		r.stats.CellsProvided++
	}
}

// conclude applies the result of a round once all of the peer's cells have arrived: it
// deletes the cells that the peer has deleted and merges the peer's clock. The circuit
// breaker for mass deletions can block this step.
func (r *Replicator) conclude(l *link, round *syncRound) error {
	if round.decided {
		return nil
	}
	known, lacks, ok := round.core.Concluded()
	if !ok {
		return nil
	}
	round.decided = true
	if dotset.Size(known.Pending) > maxPendingDots || implausibleClock(known.Clock) || r.mirror.isForeign(known.Clock) {
		return errRound
	}
	var drops []crdt.Dot
	var spans []crdt.Span
	var dead []crdt.Dot
	for _, d := range lacks {
		if !known.Has(d) {
			continue
		}
		dead = append(dead, d)
		if r.replica.Cells().ByDot(d) != nil || r.causal.buffered.has(d) {
			drops = append(drops, d)
			spans = append(spans, crdt.Span{Inc: d.Inc, Lo: d.Seq, Hi: d.Seq})
		}
	}
	r.sampleDeleted(round, dead)
	if !r.allowDeletes(l.peer, known.Clock, dotset.Of(spans)) {
		round.blocked, l.deletesHeld = true, true
		for _, other := range r.sortedLinks { // ask the other peers to confirm the deletions
			if other != l {
				r.requestRound(other, rounds.Confirm, 0)
			}
		}
		return nil
	}
	learned, before := r.unseenDots(known.Clock), r.root()
	slices.SortFunc(drops, crdt.Dot.Compare)
	if r.mirror.origin != 0 {
		r.concludeInOrder(known, drops)
	} else {
		r.concludeBuffered(known, drops)
		r.replica.Conclude(known, slices.Values(drops))
	}
	r.announceLearned(l, learned)
	r.processChanges()
	if r.root() != before {
		r.noteRepair()
	}
	l.rounds.Conclude(r.nowNs)
	l.deletesHeld = false
	r.noteMerged(l, round.peerStanding)
	if round.bootstrap || round.catchUp {
		r.recheckAfterBootstrap(l)
	}
	r.stats.SessionsConcluded++
	r.stats.CellsDropped += int64(len(drops))
	r.checkOwn()
	return nil
}

// implausibleClock reports whether c contains a sequence number above maxSeq.
func implausibleClock(c *crdt.Clock) bool {
	for inc, e := range c.All() {
		// Skip the reserved entry 0. It does not hold a sequence number, but the cutoff
		// below which old writer IDs are forgotten, so its value may exceed maxSeq.
		if inc != 0 && e.Max() > maxSeq {
			return true
		}
	}
	return false
}

// unseenDots returns the dots that are in a peer's clock but not in the local clock.
func (r *Replicator) unseenDots(theirs *crdt.Clock) (learned crdt.Dots) {
	ours := r.replica.Clock()
	for inc, e := range theirs.All() {
		if e.Max() > ours.Entry(inc).Prefix {
			learned = append(learned, ours.Missing(e.Dots(inc))...)
		}
	}
	return dotset.Of(learned)
}

// announceLearned tells the neighbors that this replica now has the writes in learned.
// It skips the link from, on which the writes arrived. Writes that arrive through
// anti-entropy or a snapshot need this announcement because they are not forwarded as
// ops.
func (r *Replicator) announceLearned(from *link, learned crdt.Dots) {
	for _, l := range r.sortedLinks {
		if l == from || l.role == RoleQuiet || len(learned) == 0 {
			continue
		}
		for _, sp := range learned {
			r.announce(l, sp)
		}
		l.have.Flush()
		r.wake(l)
	}
}

// finishRound removes the anti-entropy round from l if the round is complete in both
// directions. It then starts a cooldown, during which differing Merkle roots do not
// trigger another round.
func (r *Replicator) finishRound(l *link) {
	round := l.round
	if round == nil || len(round.next) > 0 || !round.core.Done() || !round.decided {
		return
	}
	r.detachRound(l)
	r.checkRepeatedDifferences(l, round)
	r.stats.SessionsDone++
	r.join.matched = true
	l.rounds.Finish(r.nowNs)
	l.summaries.Settle()
	l.summaries.Send()
	if round.blocked {
		r.requestRound(l, rounds.Confirm, r.cfg.Limits.FuseRetry)
	}
}

// failRound discards the unfinished round on l, if any, and schedules a retry with
// exponential backoff.
func (r *Replicator) failRound(l *link) {
	if l.round != nil {
		r.detachRound(l)
		l.rounds.Fail(r.nowNs, r.cfg.Rand)
	}
}

// abortRound discards the round on l, if any, notifies the peer, and schedules a retry.
func (r *Replicator) abortRound(l *link) {
	if l.round == nil {
		return
	}
	r.stats.SessionsAborted++
	l.control.Abort(l.round.id)
	r.failRound(l)
}

// handleAbort handles the peer's notice that it has aborted a round.
func (r *Replicator) handleAbort(l *link, token, id uint64) {
	if round := l.round; round == nil || round.id != id || token != l.token() {
		r.stats.DropStaleSession++
		return
	}
	r.stats.SessionsAbortedByPeer++
	r.failRound(l)
}

// handleBusy handles the peer's refusal of a round that this side started, by
// scheduling a retry after ms milliseconds plus jitter.
func (r *Replicator) handleBusy(l *link, id, ms uint64) {
	round := l.round
	if round == nil || round.id != id || !round.outbound {
		r.stats.DropStaleSession++
		return
	}
	r.stats.BusyReceived++
	l.divergence.busyAt = r.nowNs
	r.detachRound(l)
	jitter := r.cfg.Rand.Uint64N(ms/2 + 1)
	l.rounds.Refuse(r.nowNs + int64(ms+jitter)*int64(time.Millisecond))
}

// tickRounds advances the running anti-entropy rounds. It aborts a round that is idle,
// or in which a peer is sending this replica its initial data too slowly.
func (r *Replicator) tickRounds() {
	for _, l := range r.sortedLinks {
		r.advanceRound(l)
		if round := l.round; round != nil && r.nowNs-round.activeAt >= int64(r.cfg.Limits.SessionIdle) {
			r.stats.SessionsTimedOut++
			r.abortRound(l)
		} else if round != nil && r.sourceTooSlow(l, round) {
			r.stats.SponsorsLeft++
			r.abortRound(l)
		}
	}
}

// roundReady reports whether the round on l has a message that the rate limit allows it
// to send now. It prefetches that message into round.next.
func (r *Replicator) roundReady(l *link) bool {
	round := l.round
	if round == nil || l.choked || round.paced && !r.cfg.Pace.Ready(r.nowNs) {
		return false
	}
	if len(round.next) == 0 {
		round.next, _ = round.core.NextMessage(round.next, max(l.frameLimit-roundOverhead, minRoundMessage))
	}
	return len(round.next) > 0
}

// appendRoundMessages appends anti-entropy messages until the frame is full. It leaves
// concluding the round to Step and Tick, so that building a frame never changes the
// replica.
func (r *Replicator) appendRoundMessages(l *link, from, full int) {
	for round := l.round; r.roundReady(l); {
		if r.enc.Len() > from && r.enc.Len()+len(round.next)+roundOverhead > full {
			return
		}
		appendRoundMessage(r.enc, envelope{link: l.token(), id: round.id, number: round.sent}, round.next)
		round.sent++
		round.activeAt = r.nowNs
		r.stats.SessionBytesSent += int64(len(round.next))
		if round.paced {
			r.cfg.Pace.Spend(len(round.next))
		}
		round.next = round.next[:0]
	}
}
