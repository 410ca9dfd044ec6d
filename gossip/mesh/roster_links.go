package mesh

import (
	"math/bits"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// This file decides which connections become links, and records their coming and going.

// admit applies the checks that every connection, link or not, must pass after the
// peer's hello.
func (r *roster) admit(now time.Time, peer hello) refusal {
	switch {
	case peer.cluster != r.self.cluster:
		return refusedCluster
	case peer.name == r.self.name && peer.inc == r.self.inc:
		return refusedSelf
	case peer.name == r.self.name:
		return refusedName
	case peer.expects != "" && peer.expects != r.self.name:
		return refusedWrongNode
	case r.left:
		return refusedClosing
	case isFutureDated(r.referenceTime(now), peer.inc):
		r.noteFuture(now, peer)
		return refusedFuture
	}
	if rec := r.records[peer.name]; rec != nil && rec.link != nil && peer.inc < rec.link.peer.inc {
		return refusedSuperseded
	}
	return accepted
}

// wall returns the wall-clock time from Config.Now. If Config.Now is not set, it
// returns its argument, the system time.
func (r *roster) wall(now time.Time) time.Time {
	if r.wallClock == nil {
		return now
	}
	return r.wallClock()
}

// referenceTime returns the time against which a peer's start time is checked for being
// in the future. Normally that is the wall-clock time.
//
// If the local clock is earlier than the issue date of this node's certificate, as on a
// machine that boots in 1970, the clock must be wrong. referenceTime then returns a
// time far in the future, so that all peers pass the check.
func (r *roster) referenceTime(now time.Time) time.Time {
	now = r.wall(now)
	if now.Add(maxAhead).Before(r.notBefore) {
		return now.AddDate(200, 0, 0)
	}
	return now
}

// isFutureDated reports whether incarnation inc was created more than maxAhead after
// now.
func isFutureDated(now time.Time, inc uint64) bool {
	return crdt.Inc(inc).BirthMs() > now.Add(maxAhead).UnixMilli()
}

// offer decides whether a connection may become the link to peer. If offer accepts the
// connection, the connection replaces any existing link.
func (r *roster) offer(now time.Time, peer hello, dialed bool) refusal {
	if v := r.admit(now, peer); v != accepted {
		return v
	}
	rec := r.records[peer.name]
	if rec == nil && len(r.records) >= maxUnknown && r.unknown() >= maxUnknown {
		return refusedClosing
	}
	if rec == nil || rec.link == nil {
		if r.links >= r.limit && r.evictionCandidate(now) == "" {
			return refusedFull
		}
		return accepted
	}
	have := rec.link
	if peer.inc > have.peer.inc {
		return accepted
	}
	// If both sides dial simultaneously, the dial by the node with the lower name wins.
	// A dial that arrives long after the link was established is not simultaneous: the
	// peer has lost the link, and this node has not noticed yet.
	lower := r.self.name < peer.name
	if have.dialed == lower && dialed != lower && now.Sub(have.since) < simultaneousDialWindow {
		return refusedDuplicate
	}
	return accepted
}

func (r *roster) unknown() (n int) {
	for _, rec := range r.records {
		if rec.member.Status == StatusUnknown {
			n++
		}
	}
	return n
}

// linkUp records a link that offer accepted.
func (r *roster) linkUp(now time.Time, peer hello, dialed bool) {
	r.expireList(now)
	rec := r.record(peer.name)
	if rec.link == nil {
		r.links++
		r.active.stale = true
	}
	rec.link = &linkState{peer: peer, dialed: dialed, since: now, wanted: true, live: true}
	rec.linked = max(rec.linked, peer.inc)
	rec.path.LinkedAddr = peer.addr
	rec.path.SetProcess(rec.inc())
	if rec.restarted() { // the old process has ended, so no refutation will come
		rec.suspectUntil = time.Time{}
	}
	rec.linklessSince = time.Time{}
	rec.unlinked, rec.full, rec.fails = false, false, 0
	if rec.member.Status != StatusFailed || rec.joins == 0 { // a flapping link must not reset the join backoff
		rec.nextJoin, rec.joins = r.firstJoin(now, rec), 0
	}
	r.queueEvent(rec)
}

// firstJoin returns when to exchange member lists (push/pull) with the peer of a new
// link. Normally the node waits, because gossip is likely to announce the peer and make
// the exchange unnecessary.
//
// The exchange happens at once if gossip cannot help: this node has no other peers or
// needs a whole list, the peer was marked as failed, or the peer has a new address.
func (r *roster) firstJoin(now time.Time, rec *record) time.Time {
	m := rec.member
	if r.alive == 0 || r.needsList() || m.Status == StatusFailed || m.Status == StatusAlive && m.Addr != rec.link.peer.addr {
		return now
	}
	return now.Add(r.timing.GossipInterval * time.Duration(bits.Len(uint(r.alive)))) // gossip needs about log2(n) rounds
}

// linkDown records that the current link to name ended.
func (r *roster) linkDown(now time.Time, name string) {
	rec := r.records[name]
	if rec == nil || rec.link == nil {
		return
	}
	rec.link = nil
	rec.fails = 0 // a dial that lost to this link says nothing about the peer
	rec.path.SetProcess(rec.inc())
	r.links--
	r.lists.lastContact = now
	r.search.LinkDown(now, name)
	if rec.member.Status == StatusUnknown {
		r.delete(rec)
		return
	}
	rec.linklessSince = time.Time{}
	switch {
	case rec.member.needsHealing():
		rec.nextDial = r.firstHeal(now)
	case r.wants(name):
		rec.linklessSince = now
		rec.nextDial = r.firstDial(now, rec)
	}
	r.queueEvent(rec)
}
