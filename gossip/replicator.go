package gossip

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/internal/outbox"
	"github.com/meshkv/meshkv/gossip/reconcile"
)

// Errors returned by a Replicator. A write that returns an error has not changed the
// replica.
var (
	// ErrRenew means that the replica's incarnation can no longer write, because it was
	// closed, is too old, or has been used by another process. Call Renew with a new
	// incarnation and retry the write.
	ErrRenew = errors.New("the writing incarnation must be renewed")
	// ErrBroken means that the peer sent a malformed frame earlier on this link. The
	// caller should close the link.
	ErrBroken = errors.New("link is unusable after a malformed frame")
)

// A Replicator replicates one keyspace at one node. It performs no I/O, starts no
// goroutines and reads no clock. It is not safe for concurrent use: the caller must
// serialize all calls, including reads through Replica, unless the crdt.Cells
// implementation allows concurrent reads.
//
// After Put, Delete, Remove, CloseInc, Step and Tick, the caller must:
//
//   - Process Changes as one transaction, and then Reset it.
//   - Wake the writer of each link in TakeWakes. A writer calls NextFrame until it
//     returns false.
//
// In addition:
//
//   - If Step fails, close the link and call LinkDown.
//   - If Lost is true after Step, call Renew with a new incarnation before the next
//     write.
//   - If Damaged is true after Tick and there is a peer, replace the Replicator with a
//     new one.
//   - In a causally ordered keyspace, call Deliver until it returns false after Step,
//     Tick and Agree.
type Replicator struct {
	cfg     Config
	replica *crdt.Replica
	data    *reconcile.Trie
	clock   clockSum
	ring    ring
	buckets timeBuckets

	tree   tree
	choked bool // peers have been asked to pause sending ops
	mirror mirror
	causal causalState
	join   joinState

	links        map[PeerID]*link
	sortedLinks  []*link // the values of the map links, sorted by peer
	wakes        []PeerID
	wants        wantList
	witnesses    int   // the links whose field witness is true
	repairsUntil int64 // until when requested ops may arrive, which are announced promptly on all links

	enc *crdt.Encoder
	dec *crdt.Decoder

	nowNs     int64 // monotonic time for timers; keeps advancing if the wall clock is set back
	wallNs    int64 // wall clock, in Unix nanoseconds
	mustRenew bool
	author    string // see SetAuthor
	// Peers discard writes from writer IDs (incarnations) that are older than a cutoff;
	// see checkPeerHorizon.
	//   - horizon is the highest cutoff received from a peer.
	//   - tooOld is true if this replica's ID is older than that cutoff.
	//   - incAccepted is true once a peer is known to accept this replica's ID.
	tooOld, incAccepted bool
	horizon             crdt.Inc
	maxHLC              crdt.HLC
	// unchargedBytes is the change in queued bytes that has not been reported to
	// Config.Budget yet.
	unchargedBytes int
	breaker        deleteBreaker
	scrub          scrub
	damaged        bool
	// sourceDeadline is how long an empty replica waits for the peer that it has asked
	// for the initial data to start sending, before it tries another peer.
	sourceDeadline int64
	stats          Stats

	lags       lagTracker
	acks       ackTracker
	everSynced bool  // this replica has been in sync with another at least once
	issuedAt   int64 // time of the latest local write
	beaconAt   int64 // when the next heartbeat for lag measurement is due, or 0

	// added, removed and clocked count the entries of the Added, Removed and Clock
	// lists in replica.Changes that processChanges has already handled.
	added, removed, clocked int
}

// New returns a Replicator that resumes from the given state. The iterator cells must
// yield the live cells of that state, and is used once to build the Merkle tree. A nil
// state.Clock is treated as an empty clock.
func New(cfg Config, state crdt.State, cells iter.Seq[*crdt.Cell]) *Replicator {
	cfg.Limits = cfg.Limits.withDefaults()
	if cfg.Pace == nil {
		cfg.Pace = NewSessionPace(cfg.Limits)
	}
	if cfg.StalledPace == nil {
		cfg.StalledPace = NewSessionPace(cfg.Limits)
	}
	if cfg.Rand == nil {
		cfg.Rand = rand.New(rand.NewPCG(cfg.Seed, 1))
	}
	if state.Clock == nil {
		state.Clock = crdt.NewClock()
	}
	r := &Replicator{
		cfg:     cfg,
		replica: crdt.NewReplica(state),
		data:    reconcile.NewTrie(cfg.Seed),
		clock:   newClockSum(cfg.Seed, state.Clock),
		links:   make(map[PeerID]*link),
		enc:     crdt.NewEncoder(),
		dec:     crdt.NewDecoder(),
	}
	r.tree = newTree(cfg.Limits.Origins)
	r.mirror.origin = cfg.Origin
	r.ring = ring{maxOps: cfg.Limits.RingOps, maxBytes: cfg.Limits.RingBytes, maxAge: cfg.Limits.RingAge}
	if cells != nil {
		for c := range cells {
			r.data.Insert(c)
		}
	}
	r.checkOwn()
	return r
}

// Replica returns the local replica. The caller must not modify it.
func (r *Replicator) Replica() *crdt.Replica { return r.replica }

// Changes returns the changes made to the replica since the caller last called
// [crdt.Changes.Reset]. The changes must be persisted in a single transaction.
func (r *Replicator) Changes() *crdt.Changes { return r.replica.Changes() }

// Root returns the Merkle tree roots of the live cells and of the clock. Replicas with
// equal roots have the same contents.
func (r *Replicator) Root() (data, clock reconcile.Sum) {
	root := r.root()
	return root.Data, root.Clock
}

// MaxHLC returns the newest HLC among the received ops and cells. It ignores HLCs that
// are more than Limits.MaxClockDrift ahead of the local clock. The caller can therefore
// advance its own HLC to the result without being dragged forward by a peer whose clock
// is wrong.
func (r *Replicator) MaxHLC() crdt.HLC { return r.maxHLC }

// Lost reports whether this replica's writer ID (incarnation) can no longer be used. If
// so, writes fail with ErrRenew until Renew is called.
func (r *Replicator) Lost() bool { return r.mustRenew }

// Renew switches to the incarnation inc for future writes. inc must never have been
// used before.
func (r *Replicator) Renew(inc crdt.Inc) {
	r.replica.Renew(inc)
	r.mustRenew, r.tooOld, r.causal.incremental = false, false, false
	r.incAccepted = slices.ContainsFunc(r.sortedLinks, func(l *link) bool { return l.gotHello }) // connected peers accept the new incarnation's ops immediately
	r.checkOwn()
	for _, l := range r.sortedLinks {
		l.control.Raise(outbox.Hello)
	}
}

// Put writes a cell, queues the op for the peers, and returns the cell's dot. It
// returns ErrRenew or an error from crdt.Replica.Put.
func (r *Replicator) Put(now time.Time, w crdt.Write) (crdt.Dot, error) {
	d, _, err := r.write(now, w.HLC, func() ([]*crdt.Op, error) { return r.replica.Put(w) })
	return d, err
}

// Update calls the function edit on a draft, applies the draft's changes atomically,
// and queues them for the peers as the ops of [crdt.Replica.Commit]. It returns the last op's dot and
// whether anything changed. If edit fails, nothing changes and Update returns the error from edit.
// Update can also fail with ErrRenew.
func (r *Replicator) Update(now time.Time, at crdt.HLC, sees func(*crdt.Cell) bool, edit func(*crdt.Draft) error) (dot crdt.Dot, changed bool, err error) {
	return r.write(now, at, func() ([]*crdt.Op, error) {
		d := r.replica.Draft(at, sees)
		if err := edit(d); err != nil {
			return nil, err
		}
		return r.replica.Commit(d), nil
	})
}

// Delete removes all cells of key that this replica holds. It returns the dot of the
// last op that it issued, and whether the key had any cells. The only possible error is
// ErrRenew.
func (r *Replicator) Delete(now time.Time, key string, at crdt.HLC) (d crdt.Dot, deleted bool, err error) {
	return r.write(now, at, func() ([]*crdt.Op, error) { return r.replica.Delete(key, at), nil })
}

// Remove removes the live cells named by dots, which may belong to different keys, and
// returns how many it removed. It is used to garbage-collect expired cells and the
// ephemeral cells of processes that have ended. The only possible error is ErrRenew.
func (r *Replicator) Remove(now time.Time, dots []crdt.Dot, at crdt.HLC) (removed int, err error) {
	before := r.replica.Cells().Len()
	_, _, err = r.write(now, at, func() ([]*crdt.Op, error) { return r.replica.Remove(dots, at), nil })
	return before - r.replica.Cells().Len(), err
}

// maxAuthor is the maximum length of [crdt.Op.Author].
const maxAuthor = 512

// SetAuthor sets [crdt.Op.Author] for later local writes. It cuts a long text.
func (r *Replicator) SetAuthor(author string) { r.author = author[:min(len(author), maxAuthor)] }

// write calls the function mint to apply a local write, and broadcasts the resulting
// ops. It returns the dot of the last op, if any. The error is either ErrRenew or the
// error from mint. If mint fails, it must leave the replica unchanged.
func (r *Replicator) write(now time.Time, at crdt.HLC, mint func() ([]*crdt.Op, error)) (last crdt.Dot, wrote bool, err error) {
	if r.mustRenew {
		return crdt.Dot{}, false, ErrRenew
	}
	r.prepareSeen(now, at)
	r.beginCall(now)
	before := r.data.Root()
	ops, err := mint()
	if err != nil || len(ops) == 0 {
		return crdt.Dot{}, false, err
	}
	r.processChanges()
	r.noteOps(before, ops...)
	r.causal.attachSeen(ops)
	for _, op := range ops {
		op.Author = r.author
	}
	r.issue(ops)
	return ops[len(ops)-1].Dot, true, nil
}

// CloseInc marks the incarnation inc as closed, meaning that it will not write again,
// and reports whether it was still open. The mark is part of the clock, and reaches
// peers through anti-entropy.
func (r *Replicator) CloseInc(inc crdt.Inc) (changed bool) {
	r.markChanges()
	changed = r.replica.Close(inc)
	r.processChanges()
	if inc == r.replica.Inc() { // every node notices by itself when another process ends
		r.mustRenew = true
		r.noteRepair()
	}
	return changed
}

// issue broadcasts ops that were written on this replica.
func (r *Replicator) issue(ops []*crdt.Op) {
	r.stats.OpsIssued += int64(len(ops))
	if len(ops) > 0 {
		r.issuedAt = r.nowNs
	}
	for _, op := range ops {
		if len(r.sortedLinks) > 0 {
			r.broadcast(nil, op)
		} else if !r.join.matched && r.isFirstOp(op) {
			r.ring.push(r.nowNs, op)
		}
	}
	r.wakeReady() // control messages may be pending too
}

// wake adds l's peer to the result of TakeWakes, so that the caller wakes the goroutine
// that sends on l. It does nothing if that goroutine is already awake.
func (r *Replicator) wake(l *link) {
	if !l.awake {
		l.awake = true
		r.wakes = append(r.wakes, l.peer)
	}
}

// wakeReady calls wake for every link that has something to send.
func (r *Replicator) wakeReady() {
	for _, l := range r.sortedLinks {
		if !l.awake && r.ready(l) {
			r.wake(l)
		}
	}
}

// TakeWakes returns the peers for which there is new data to send. The caller should
// wake the goroutine that calls NextFrame for each of them. A peer is not returned
// again until NextFrame has returned false for it, or until the next Tick. The slice is
// valid until the next call to any method.
func (r *Replicator) TakeWakes() []PeerID {
	out := r.wakes
	r.wakes = r.wakes[:0]
	return out
}

// LinkUp adds a link to peer, replacing any existing one. The caller then passes the
// peer's frames to Step and sends it the frames from NextFrame, preserving their order
// in both directions.
func (r *Replicator) LinkUp(now time.Time, peer PeerID, role Role) {
	r.LinkDown(peer)
	r.beginCall(now)
	l := &link{
		peer: peer, role: r.mirror.role(role), initiator: r.cfg.Self < peer, mine: r.cfg.Rand.Uint64(), frameLimit: defaultFrame,
		since: r.nowNs, bridge: role == RoleBridge, ringOffset: ringOffset(r.cfg.Self, peer),
	}
	l.control.Raise(outbox.Hello)
	l.summaries.Send()
	if r.choked {
		l.control.Raise(outbox.Choke)
	}
	r.tree.addLink(l)
	i, _ := slices.BinarySearchFunc(r.sortedLinks, peer, func(l *link, p PeerID) int { return cmp.Compare(l.peer, p) })
	r.sortedLinks = slices.Insert(r.sortedLinks, i, l)
	r.links[peer] = l
	r.ackLinkUp(l)
	r.wake(l)
}

// LinkDown removes the link to peer, discarding its queued ops and its anti-entropy
// round.
func (r *Replicator) LinkDown(peer PeerID) {
	l := r.links[peer]
	if l == nil {
		return
	}
	r.stats.LinksLost++
	r.stats.OpsCoalesced += l.ops.Coalesced()
	l.ops.Drop()
	r.updateQueuedBytes(l)
	if l.round != nil {
		r.stats.SessionsLost++
		r.detachRound(l)
	}
	delete(r.links, peer)
	r.sortedLinks = slices.DeleteFunc(r.sortedLinks, func(x *link) bool { return x == l })
	r.wants = slices.DeleteFunc(r.wants, func(w want) bool { return w.link == l })
	r.tree.removeLink(l)
	r.acks.linkDown(l)
	r.chooseWitnesses()
	r.wants.expedite(r.nowNs)
	r.chargeBudget()
	if len(r.sortedLinks) == 0 && r.join.matched {
		r.ring.reset()
	}
}

// SetRole changes the role of the link to peer, if there is one.
func (r *Replicator) SetRole(peer PeerID, role Role) {
	l := r.links[peer]
	role, bridge := r.mirror.role(role), role == RoleBridge
	if l == nil || l.role == role && l.bridge == bridge {
		return
	}
	// The peer was not a topology neighbor until now (RoleQuiet), so a pending
	// anti-entropy round may have been scheduled with a long delay. Shorten the delay.
	if l.role == RoleQuiet {
		l.rounds.Advance(r.nowNs + int64(r.cfg.Limits.SummaryEvery))
	}
	l.role, l.bridge, l.since, l.skipsPositions = role, bridge, r.nowNs, false
	r.tree.resetLink(l) // both sides relearn the broadcast trees on this link
	r.wants.expedite(r.nowNs)
	r.chooseWitnesses()
	if role == RoleQuiet {
		l.have.Flush()                 // so that the peer can request the last ops
		l.control.Raise(outbox.Behind) // tell the peer that this side has stopped pushing ops, or it would keep waiting for them
		r.wake(l)
	}
}

// SetRTT records the round-trip time of the link to peer.
func (r *Replicator) SetRTT(peer PeerID, rtt time.Duration) {
	if l := r.links[peer]; l != nil {
		l.rtt = rtt
	}
}

// Tick runs the timers that are due. While there are links, it must be called at least
// every 50 ms, except as NextDue allows.
func (r *Replicator) Tick(now time.Time) {
	r.beginCall(now)
	r.ring.expire(r.nowNs)
	r.graftDue()
	for _, l := range r.sortedLinks {
		if r.nowNs >= r.announceDue(l) {
			l.have.Flush()
		}
	}
	r.chargeBudget()
	r.tickRounds()
	r.startRounds()
	r.tickSummaries()
	r.tickBeacon()
	r.tickPositions()
	r.tickAcks()
	r.tickScrub()
	for _, l := range r.sortedLinks {
		if r.ready(l) {
			l.awake = false
			r.wake(l)
		}
	}
}

// Step processes one frame received from peer. An error that wraps crdt.ErrCodec means
// that the frame was malformed. The messages before the malformed one have taken
// effect, the link carries no further frames in either direction, and the caller must
// close it.
func (r *Replicator) Step(now time.Time, peer PeerID, frame []byte) error {
	r.beginCall(now)
	l := r.links[peer]
	switch {
	case l == nil:
		r.stats.DropNoLink++
		return nil
	case l.broken:
		r.stats.DropBrokenLink++
		return fmt.Errorf("cannot process further gossip from peer %s: %w", peer, ErrBroken)
	}
	r.stats.FramesReceived++
	r.stats.BytesReceived += int64(len(frame))
	r.dec.Reset(frame)
	for r.dec.Len() > 0 {
		if err := r.readMessage(l); err != nil {
			l.broken = true
			r.failRound(l)
			r.stats.DropMalformed++
			r.processChanges()
			return fmt.Errorf("invalid gossip frame from peer %s: %w", peer, err)
		}
	}
	r.graftDue()
	r.startRounds()
	r.wakeReady()
	return nil
}

// Ready reports whether NextFrame has a frame for peer.
func (r *Replicator) Ready(peer PeerID) bool {
	l := r.links[peer]
	return l != nil && r.ready(l)
}

// Reconciling reports whether an anti-entropy round with peer is in progress.
func (r *Replicator) Reconciling(peer PeerID) bool {
	l := r.links[peer]
	return l != nil && l.round != nil
}

// beginCall advances the Replicator's clocks to now and marks the start of the call's
// changes. r.nowNs never decreases, even if now does.
func (r *Replicator) beginCall(now time.Time) {
	switch wall := now.UnixNano(); {
	case r.wallNs == 0:
		r.nowNs, r.wallNs = wall, wall
	case wall > r.wallNs:
		r.nowNs += wall - r.wallNs
		r.wallNs = wall
	case r.wallNs-wall > int64(time.Second): // the clock was set back; a smaller step only means that callers raced for the lock
		r.wallNs = wall
	}
	r.markChanges()
}

// markChanges marks all current entries of replica.Changes as processed.
func (r *Replicator) markChanges() {
	ch := r.replica.Changes()
	r.added, r.removed, r.clocked = len(ch.Added), len(ch.Removed), len(ch.Clock)
}

// prefetchCells is the number of cells that are prefetched and then added together. Each cell
// touches a few random pages, so prefetching a whole batch would evict its first cells from
// the CPU's TLB before they are used.
const prefetchCells = 32

// processChanges propagates the replica's changes since markChanges to the Merkle
// trees, the running anti-entropy rounds, and the causal and acknowledgement state.
func (r *Replicator) processChanges() {
	ch := r.replica.Changes()
	r.data.Apply(ch.Added[r.added:], ch.Removed[r.removed:])
	for _, inc := range ch.Clock[r.clocked:] {
		r.clock.touch(inc)
	}
	if r.causal.on {
		r.causal.clockChanged(ch.Clock[r.clocked:])
	}
	r.ackClockChanges(ch.Clock[r.clocked:])
	if len(ch.Added) > r.added {
		r.mirror.noteArrived(ch.Added[r.added:])
		for _, l := range r.sortedLinks {
			if l.round != nil {
				for _, c := range ch.Added[r.added:] {
					l.round.core.Added(c.Dot)
				}
			}
		}
	}
	r.markChanges()
}
