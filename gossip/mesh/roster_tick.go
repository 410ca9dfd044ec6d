package mesh

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
)

// dialed records the result of a dial to the named member, and schedules a retry if the
// dial failed. The argument start is the time at which the dial began.
func (r *roster) dialed(start time.Time, name string, ok bool) {
	rec := r.records[name]
	if rec == nil {
		return
	}
	rec.dialing = false
	if ok {
		return
	}
	if rec.full { // the link limit no longer explains the missing link
		rec.full, rec.linklessSince = false, start
	}
	if rec.member.Status == StatusAlive && !rec.member.reportsIsolation {
		rec.nextDial = start.Add(r.jitter(min(r.timing.Redial, dialBackoff<<min(rec.fails, 10))))
	} else {
		rec.nextDial = start.Add(r.healDelay(r.timing.Redial, max(r.alive, r.failed)))
	}
	rec.fails++
}

// dialRefused records that a dial reached the named peer, but was refused for a reason that
// is no failure: why is refusedFull or refusedDuplicate.
func (r *roster) dialRefused(start time.Time, name string, why refusal) {
	rec := r.records[name]
	if rec == nil {
		return
	}
	if why == refusedDuplicate {
		rec.dialing, rec.nextDial = false, start.Add(r.jitter(dialBackoff))
		return
	}
	rec.dialing, rec.full = false, true
	if rec.unlinked {
		rec.unlinked = false
		r.queueEvent(rec)
	}
	rec.nextDial = start.Add(r.jitter(fullRetryInterval))
}

// healers is the approximate number of dials that the whole cluster makes to one
// unreachable address per Redial interval. It applies to the dials that heal
// partitions: those to failed members, unreached seeds and former members.
//
// Without a limit, each of n members would dial a dead member every interval, although
// one successful dial is enough to merge two member lists. So in a cluster with more
// than healers live members, each member waits proportionally longer between dials.
const healers = 8

// healDelay returns the jittered delay between two dials of the same unreachable peer.
// Normally that is about interval. To limit the total dial rate in a large cluster, the
// delay grows in proportion to n once n exceeds the constant healers. The argument n is
// the number of members that dial, or the number that must be dialed.
func (r *roster) healDelay(interval time.Duration, n int) time.Duration {
	if n <= healers {
		return r.jitter(interval)
	}
	d := interval * time.Duration(n) / healers
	return d + time.Duration(r.rand.Int64N(int64(d/4)+1)) // add jitter instead of subtracting it, to stay within the rate limit of mayHeal
}

// firstHeal returns when to first dial a member that has just failed. The time is
// randomized because many nodes detect the failure at once.
func (r *roster) firstHeal(now time.Time) time.Time {
	n := max(r.alive, r.failed)
	if n <= healers {
		return now.Add(r.jitter(r.timing.Redial / 2))
	}
	return now.Add(time.Duration(r.rand.Int64N(int64(r.timing.Redial) * int64(n) / healers)))
}

// mayHeal reports whether the rate limit allows another dial of a failed member, and
// counts the dial if so. The limit is the same however many members have failed; see
// the constant healers.
func (r *roster) mayHeal(now time.Time) bool {
	return r.healLimiter.AllowN(now, 1)
}

// tick returns the actions that are due. The argument budget limits how many of those
// actions may be dials of members.
func (r *roster) tick(now time.Time, budget int) []action {
	if r.left {
		return nil
	}
	var acts []action
	local := r.local(now)
	for _, s := range r.seeds {
		if !s.dialing && !now.Before(s.next) {
			if r.seedSatisfied(now, s) {
				s.next = now.Add(r.jitter(r.timing.Redial))
				continue
			}
			s.dialing = true
			acts = append(acts, action{kind: actSeed, addr: s.addr, seed: s})
		}
	}
	active := r.activeRecords()
	dials, alive, failed := 0, r.active.dormantAlive, 0
	belowLimit := r.links < r.limit
	for _, rec := range active {
		if rec.futureInc != 0 && !isFutureDated(r.referenceTime(now), rec.futureInc) { // the clock has caught up with the member's start time, so accept its incarnation now
			m := rec.member
			m.Inc = rec.futureInc
			r.updateMember(now, m)
		}
		if rec.orphan() {
			r.tickOrphan(now, rec)
		}
		if !rec.suspectUntil.IsZero() && (!local.DelaysFailures() || !now.Before(rec.suspectUntil)) {
			rec.suspectUntil = time.Time{}
			r.queueEvent(rec)
		}
		if rec.member.reportsIsolation { // its link may have stalled, or have proven the path
			r.queueEvent(rec)
		}
		m := rec.member
		switch m.Status {
		case StatusAlive:
			alive++
		case StatusFailed:
			failed++
		}
		if rec.link != nil {
			acts = r.tickLink(now, rec, acts)
			continue
		}
		if rec.left() {
			continue
		}
		if dials < budget {
			if a, ok := r.tickClaim(now, rec); ok {
				dials++
				acts = append(acts, a)
				continue
			}
		}
		if !rec.suspectUntil.IsZero() {
			continue
		}
		if rec.joinOnce {
			rec.joinOnce = false
			acts = append(acts, action{kind: actJoin, name: m.Name, addr: m.Addr})
		}
		kind, verify := actDial, now.Before(rec.verifyUntil())
		switch m.Status {
		case StatusAlive:
			if m.Inc == 0 || !m.reportsIsolation && !r.tickLinkless(now, rec, belowLimit) {
				continue
			}
		case StatusFailed:
			if m.Inc == 0 && !verify {
				kind = actProbe
			}
		default:
			continue
		}
		if rec.dialing || now.Before(rec.nextDial) || dials >= budget || m.needsHealing() && !r.mayHeal(now) {
			continue
		}
		dials++
		rec.dialing = true
		acts = append(acts, action{kind: kind, name: m.Name, addr: m.Addr, verify: verify})
	}
	r.alive, r.failed, r.monitor.Members = alive, failed, alive+1
	// A node that starts without TCP learns of no live member, but its answers to pings keep it alive for the others.
	unjoined := r.links == 0 && r.monitor.PingedAlone(now)
	r.monitor.NoteLinks(now, unjoined || lacksAllLinks(now, active, r.wants))
	r.pullLimiter.SetLimitAt(now, rate.Limit(min(maxPulls, maxPulledMembers/float64(1+alive))/joinBackoff.Seconds()))
	if a, ok := r.tickSearch(now); ok {
		acts = append(acts, a)
	}
	return append(acts, r.tickFormer(now, budget-dials)...)
}

// lacksAllLinks reports whether this node has no working link, although SWIM reports a live member
// to which it should have one.
func lacksAllLinks(now time.Time, active []*record, wants func(name string) bool) (lacks bool) {
	for _, rec := range active {
		if rec.link != nil && !rec.path.BlackHole(now) {
			return false
		}
		if m := &rec.member; m.Status == StatusAlive && !rec.left() && !rec.full {
			// The topology omits the members that this node refuses, and those that are isolated too.
			omitted := rec.futureInc != 0 || m.reportsIsolation
			lacks = lacks || omitted || m.Inc != 0 && wants(m.Name)
		}
	}
	return lacks
}

// tickLink appends any action that is due for a linked peer to the list acts.
func (r *roster) tickLink(now time.Time, rec *record, acts []action) []action {
	l := rec.link
	since := r.unwantedSince(now, rec)
	switch {
	case l.peer.inc < rec.member.Inc:
		acts = append(acts, action{kind: actDrop, name: rec.member.Name})
	case !since.IsZero() && now.Sub(since) >= r.surplusDelay(now):
		acts = append(acts, action{kind: actSurplus, name: rec.member.Name})
	case !rec.suspectUntil.IsZero():
	case (!rec.left() || l.peer.inc > rec.bye) && r.needsJoin(rec) && !now.Before(rec.nextJoin) && r.pullLimiter.AllowN(now, 1):
		limit := maxJoinBackoff
		if rec.member.Status == StatusFailed && l.peer.inc == rec.member.Inc {
			// SWIM has declared this very process failed, although our link to it
			// works, so other nodes probably cannot reach it. Retry rarely, because
			// each join marks it as alive on those nodes, which then declare it failed
			// again.
			limit = maxFailedJoinBackoff
		}
		rec.nextJoin = now.Add(r.jitter(min(limit, joinBackoff<<min(rec.joins, 10))))
		rec.joins++
		a := action{kind: actJoin, name: rec.member.Name, addr: l.peer.addr}
		if rec.member.Status == StatusAlive && !rec.orphan() && rec.restarted() && l.peer.addr != rec.member.Addr { // memberlist ignores the new address while the old process is alive
			a = action{kind: actSuspect, name: rec.member.Name, inc: l.peer.inc}
		}
		acts = append(acts, a)
	}
	return acts
}

// tickLinkless updates whether a live member without a link counts as suspect, and
// reports whether to dial the member. The argument belowLimit is true if this node may
// open another link.
func (r *roster) tickLinkless(now time.Time, rec *record, belowLimit bool) bool {
	if !r.wants(rec.member.Name) || !belowLimit {
		rec.linklessSince = time.Time{}
		if rec.unlinked {
			rec.unlinked = false
			r.queueEvent(rec)
		}
		return false
	}
	if rec.linklessSince.IsZero() {
		rec.linklessSince = now
		rec.nextDial = r.firstDial(now, rec)
	}
	if r.local(now).DistrustsDials() {
		rec.linklessSince = now
	}
	if !rec.unlinked && !rec.full && liveness.SuspectsUnlinked(now.Sub(rec.linklessSince), rec.fails) {
		rec.unlinked = true
		r.queueEvent(rec)
	}
	return true
}

// failedDials returns the number of consecutive failed dials of the named member, if a wanted
// link to it is missing.
func (r *roster) failedDials(name string) int {
	if rec := r.records[name]; rec != nil && rec.link == nil && r.wants(name) {
		return rec.fails
	}
	return 0
}

// needsJoin reports whether a push/pull with rec's linked peer is needed, because serf
// does not know yet that the linked process is alive, or this node needs a member list.
func (r *roster) needsJoin(rec *record) bool {
	switch rec.member.Status {
	case StatusAlive, StatusLeft:
		staleTags := rec.member.reportsIsolation && rec.provenLink()
		return rec.link.peer.inc > rec.member.Inc || staleTags || rec.orphan() || r.needsList()
	default:
		return true
	}
}
