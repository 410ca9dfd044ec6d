package keyspace

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/pulse"
)

// sweepEvery is the interval between scans for ephemeral cells whose writers have ended
// (closed incarnations). A scan also runs whenever an incarnation is closed.
const sweepEvery = 16 * pulse.Beat

// A treePlan is a keyspace's gossip.Config.Plan.
type treePlan struct{ k *Keyspace }

func (p treePlan) Children(writer crdt.Inc) (names []string, ok bool) {
	if p.k.env.Children == nil {
		return nil, false
	}
	return p.k.env.Children(p.k.name, writer)
}

// LinkUp notifies the replicator of a new stream to peer.
func (k *Keyspace) LinkUp(now time.Time, peer gossip.PeerID, role gossip.Role) {
	k.drive(now, func() { k.rep.LinkUp(now, peer, role) })
}

// SetRole changes the role of the stream to peer.
func (k *Keyspace) SetRole(now time.Time, peer gossip.PeerID, role gossip.Role) {
	k.drive(now, func() { k.rep.SetRole(peer, role) })
}

// LinkDown notifies the replicator that the stream to peer has ended.
func (k *Keyspace) LinkDown(now time.Time, peer gossip.PeerID) {
	k.drive(now, func() { k.rep.LinkDown(peer) })
}

// Step processes one frame received from peer. An error means that the peer violated
// the protocol, and the caller must close the link.
func (k *Keyspace) Step(now time.Time, peer gossip.PeerID, frame []byte) (err error) {
	changed := false
	k.drive(now, func() {
		rounds := watchRounds(k.rep, k.undoLog != nil)
		err = k.rep.Step(now, peer, frame)
		k.repaired = rounds.repaired()
		k.env.Clock.Observe(now, k.rep.MaxHLC())
		changed = !k.rep.Changes().Empty()
	})
	if changed && k.env.Writer != nil {
		k.env.Clock.extendAlongside(now, k.env.Writer)
	}
	return err
}

// A roundWatch notices that a call to a replicator concludes an anti-entropy round. Both a frame and a tick can.
type roundWatch struct {
	rep    *gossip.Replicator // nil if nothing needs to know
	before int64
}

func watchRounds(rep *gossip.Replicator, keepsHistory bool) roundWatch {
	if !failpoint.Enabled && !keepsHistory {
		return roundWatch{}
	}
	return roundWatch{rep, rep.QuickStats().SessionsConcluded}
}

// repaired reports whether a round has concluded since watchRounds, and the replica has changed.
func (w roundWatch) repaired() bool {
	if w.rep == nil || w.rep.QuickStats().SessionsConcluded == w.before {
		return false
	}
	if failpoint.Enabled { // the call would survive in an inlined copy of this function
		failpoint.Hit("keyspace.round.after-conclusion")
	}
	return !w.rep.Changes().Empty()
}

// NextFrame appends the next frame for peer to buf, if there is one.
func (k *Keyspace) NextFrame(now time.Time, peer gossip.PeerID, buf []byte, max int) (frame []byte, ok bool) {
	k.drive(now, func() { frame, ok = k.rep.NextFrame(now, peer, buf, max) })
	return frame, ok
}

// drive runs the given function under the mutex, and publishes the changes that the
// function made through the replicator. If the keyspace is in causal order, drive then
// applies and publishes the ops whose dependencies have arrived, one at a time.
func (k *Keyspace) drive(now time.Time, call func()) {
	for more := k.step(now, call); more; {
		more = k.step(now, func() { k.rep.Deliver(now) })
	}
}

func (k *Keyspace) step(now time.Time, call func()) (more bool) {
	k.mu.Lock()
	if k.dropped { // nothing more may be written to the store under this ID
		k.mu.Unlock()
		return false
	}
	k.nowMs = now.UnixMilli()
	call()
	more = k.rep.Deliverable()
	after := k.publishChanges(now)
	after.driven = true
	k.mu.Unlock()
	k.finish(after)
	return more
}

// Tick performs periodic work: repair, expiry, garbage collection and compaction. Call it
// about every 50 ms, skipping ticks before NextDue if desired.
func (k *Keyspace) Tick(now time.Time) {
	k.releaseAcked() // the member list may have changed
	k.mu.Lock()
	dueMs, scheduled := k.lifetimes.nextDue()
	k.mu.Unlock()
	expiryDue := scheduled && dueMs <= now.UnixMilli()
	swept, alone := false, expiryDue && k.env.soleMember(k.name) // only expire needs the members
	k.drive(now, func() {
		k.compact(now)
		k.unchoke(now)
		k.rep.AwaitAcks(now, k.acks.lowest())
		rounds := watchRounds(k.rep, k.undoLog != nil)
		k.rep.Tick(now)
		k.repaired = rounds.repaired()
		k.expire(now, alone)
		k.ephemerals.tick(now.UnixMilli())
		if !now.Before(k.sweepAt) {
			k.sweepAt = now.Add(pulse.Until(now, sweepEvery))
			k.sweep(now)
			k.remove(now, k.orphans())
			k.settleSiblings(now)
			swept = true
		}
	})
	if swept {
		k.feed.Trim(now)
	}
}

// setVisibility records a change in c's visibility and publishes it to watches.
func (k *Keyspace) setVisibility(c *crdt.Cell, v crdt.Visibility) {
	before := k.shownOf(c.Key)
	if k.lifetimes.set(c, v) {
		k.emit(c.Key, before, k.shownOf(c.Key), false)
		k.signal()
	}
}

// OwnerChanged re-examines the ephemeral cells of inc after its state changed.
func (k *Keyspace) OwnerChanged(now time.Time, inc crdt.Inc) {
	k.drive(now, func() {
		for _, c := range k.lifetimes.ownedBy(inc) {
			// Leave an expired cell hidden. The argument now may be slightly older than
			// the tick that expired the cell, and checking against that time would make
			// the cell reappear.
			if k.lifetimes.hidden.Get(c.Dot) != crdt.HiddenExpired {
				k.setVisibility(c, k.resolutions.get(c.Key).Visible(c, now.UnixMilli(), k.ownerOf(c)))
			}
		}
	})
}

// CloseInc permanently records that the process with the writer ID inc has ended. If
// this node is responsible for garbage collection (see [Keyspace.Chosen]), it also
// removes that process's ephemeral cells.
func (k *Keyspace) CloseInc(now time.Time, inc crdt.Inc) {
	k.drive(now, func() {
		if k.origin != 0 || k.rep.Replica().Clock().Entry(inc).Max() == 0 && k.lifetimes.byOwner[inc] == nil {
			return // inc never wrote to this keyspace, so it needs no clock entry
		}
		k.rep.CloseInc(inc)
		k.sweep(now)
	})
}

// sweep hides the ephemeral cells of processes that have ended (closed incarnations).
// If this node is responsible for garbage collection (see Chosen), sweep also removes
// them.
//
// A cell can arrive long after its writer has ended, when CloseInc has already been
// called and found nothing to do. So sweep first marks such writers as closed in this
// keyspace's clock.
func (k *Keyspace) sweep(now time.Time) {
	clock := k.rep.Replica().Clock()
	var dots []crdt.Dot
	for inc := range k.lifetimes.byOwner {
		if k.env.Owners.Get(inc).State == crdt.OwnerClosed {
			k.rep.CloseInc(inc)
		}
		if clock.Entry(inc).Closed {
			for _, c := range k.lifetimes.ownedBy(inc) {
				k.setVisibility(c, crdt.HiddenOwnerClosed)
				dots = append(dots, c.Dot)
			}
		}
	}
	slices.SortFunc(dots, crdt.Dot.Compare)
	if len(dots) > 0 && k.Chosen() {
		k.remove(now, dots)
	}
}

func (k *Keyspace) remove(now time.Time, dots []crdt.Dot) {
	if len(dots) == 0 {
		return
	}
	failpoint.Hit("keyspace.collect.before-remove")
	if _, err := k.rep.Remove(now, dots, k.env.Clock.Now(now)); err != nil {
		k.env.Logger.Warn("cannot garbage-collect expired, ephemeral or superseded values", "keyspace", k.name, "err", err)
	}
	failpoint.Hit("keyspace.collect.after-remove")
}

// Queued reports whether any ops are queued for a peer.
func (k *Keyspace) Queued() bool {
	return slices.ContainsFunc(k.Links(), func(l gossip.LinkStats) bool { return l.QueuedOps > 0 })
}

// Reconciling reports whether an anti-entropy round with peer is in progress.
func (k *Keyspace) Reconciling(peer gossip.PeerID) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.rep.Reconciling(peer)
}

// SetRTT gives the replicator the round-trip time to peer.
func (k *Keyspace) SetRTT(peer gossip.PeerID, rtt time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.rep.SetRTT(peer, rtt)
}

// Close ends all watches and rejects further writes. Reads keep working.
func (k *Keyspace) Close() {
	k.mu.Lock()
	k.done = true
	if k.undoLog != nil { // record until when the replica was running
		k.nowMs = k.env.now().UnixMilli()
		k.recordUndo(new(crdt.Changes))
	}
	k.acks.end()
	k.signal()
	k.feed.Close()
	k.mu.Unlock()
	k.feed.Wait()
}

// AllowMassDeletes overrides the circuit breaker for mass deletions: for the duration d,
// anti-entropy rounds may delete any number of cells. An operator uses it to confirm
// that a peer's deletions are intended.
func (k *Keyspace) AllowMassDeletes(now time.Time, d time.Duration) {
	k.drive(now, func() { k.rep.OpenFuse(now, d) })
}

// SetNear records whether the linked peer is in this node's zone. An empty replica
// prefers such a peer as its bootstrap source.
func (k *Keyspace) SetNear(peer gossip.PeerID, near bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.rep.SetNear(peer, near)
}

// SetStalled records whether the link to the peer is likely to hang; see
// [gossip.Replicator.SetStalled].
func (k *Keyspace) SetStalled(peer gossip.PeerID, stalled bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.rep.SetStalled(peer, stalled)
}

// Bootstrap returns the progress of filling this initially empty replica from a peer.
func (k *Keyspace) Bootstrap() gossip.Bootstrap { return locked(k, (*gossip.Replicator).Bootstrap) }
