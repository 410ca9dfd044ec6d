package mesh

import (
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
)

// This file derives the member states and events that the roster reports to its callers.

// view returns the member state that is exposed to callers. If the member's link leads
// to a newer process than the one that serf knows, view reports the newer process
// immediately. serf catches up once it has declared the old process dead.
func (r *roster) view(rec *record) Member {
	m, v := rec.member, liveness.Judge(rec.evidence())
	m.Status, m.reason = Status(v.Status), v.Reason
	m.Isolated = v.Reason == liveness.Isolated
	m.Stopped = rec.hasStopped() && rec.linked <= rec.stopped && m.Status != StatusLeft
	if m.Status.listed() && rec.restarted() {
		m.Inc, m.Addr, m.Level = rec.link.peer.inc, rec.link.peer.addr, rec.link.peer.level
	}
	return m
}

// evidence returns what this node knows about the member's liveness.
func (rec *record) evidence() liveness.Evidence {
	m := &rec.member
	return liveness.Evidence{
		SWIM:       liveness.Status(m.Status),
		Restarted:  rec.restarted(),
		SaidBye:    rec.bye != 0 && rec.bye == m.Inc,
		Stopped:    rec.hasStopped(),
		Removed:    rec.forceRemoved && rec.removedInc == m.Inc,
		LinkActive: rec.link != nil && rec.link.live,
		Unlinked:   rec.unlinked,
		Isolated:   m.reportsIsolation && !rec.provenLink(),
		Delayed:    !rec.suspectUntil.IsZero(),
	}
}

// restarted reports whether the member's link leads to a newer process than serf knows.
func (rec *record) restarted() bool { return rec.link != nil && rec.link.peer.inc > rec.member.Inc }

// provenLink reports whether the member has a link that is not expected to hang.
func (rec *record) provenLink() bool { return rec.link != nil && !rec.path.Stalled() }

// hasStopped reports whether the member's newest known process has sent a stop notice.
func (rec *record) hasStopped() bool { return rec.stopped != 0 && rec.stopped == rec.inc() }

// inc returns the member's newest known process.
func (rec *record) inc() uint64 {
	if rec.restarted() {
		return rec.link.peer.inc
	}
	return rec.member.Inc
}

// left reports whether the process that serf knows has left, regardless of serf's status.
func (rec *record) left() bool { return rec.evidence().Gone() }

// checkLinkLiveness decides whether a member's link still shows that the member is
// alive, although SWIM reports it as failed. The argument at is when the link last
// received data. If that was more than linkQuiet ago, the link does not count as
// evidence until data arrives again. (The link closes later, after LinkSilence.)
//
// With the default timings, this check does not delay the detection of a crash: the
// link has been quiet for long enough by the time SWIM declares the member failed.
func (r *roster) checkLinkLiveness(now time.Time, name string, at time.Time) {
	rec := r.records[name]
	if rec == nil || rec.link == nil {
		return
	}
	rec.link.live = now.Sub(at) <= r.timing.linkQuiet()
	r.queueEvent(rec)
}

// failedWithLink returns the peers that SWIM reports as failed but that have a link.
// The Mesh calls checkLinkLiveness for each of these peers.
func (r *roster) failedWithLink() (names []string) {
	for _, rec := range r.activeRecords() {
		if rec.member.Status == StatusFailed && rec.link != nil {
			names = append(names, rec.member.Name)
		}
	}
	return names
}

// noteBye records that incarnation inc of the named member announced that it is
// leaving.
func (r *roster) noteBye(name string, inc uint64) {
	if rec := r.records[name]; rec != nil && inc > rec.bye {
		rec.bye = inc
		r.queueEvent(rec)
	}
}

// queueEvent queues an event for the member if the member's current state (see view)
// differs from the state that was last delivered.
func (r *roster) queueEvent(rec *record) {
	v := r.view(rec)
	if v.Status == StatusUnknown || !rec.pending && v.equal(rec.lastEvent) {
		return
	}
	r.noteChange()
	if !rec.pending {
		rec.pending = true
		r.changed = append(r.changed, rec.member.Name)
	}
}

// takeEvent dequeues the member that has been waiting longest in the event queue, and
// returns an event with that member's current state.
func (r *roster) takeEvent() (MemberEvent, bool) {
	for len(r.changed) > 0 {
		name := r.changed[0]
		r.changed = r.changed[1:]
		rec := r.records[name]
		if rec == nil || !rec.pending {
			continue
		}
		rec.pending = false
		v := r.view(rec)
		if v.equal(rec.lastEvent) {
			continue // the change was reverted before it was delivered
		}
		rec.lastEvent = v
		if v.Status == StatusReaped {
			r.forget(rec)
		}
		return MemberEvent{Member: v}, true
	}
	return MemberEvent{}, false
}

func (r *roster) forget(rec *record) {
	if rec.link != nil { // the peer still has a link, so keep its record; tickLink will add it to serf again
		rec.member.Status = StatusUnknown
		rec.lastEvent = Member{}
		return
	}
	r.delete(rec)
}

// members returns all known members that have not been reaped, sorted by name.
func (r *roster) members() []Member {
	ms := make([]Member, 0, len(r.order)+1)
	for _, rec := range r.order {
		if v := r.view(rec); v.Status.listed() {
			ms = append(ms, v)
		}
	}
	return ms
}

// level returns the lowest protocol level of this node and all members that have not
// left, ignoring stock serf nodes. It returns 0 if any of the given members is unknown.
func (r *roster) level(members ...string) int {
	for _, name := range members {
		rec := r.records[name]
		if name != r.self.name && (rec == nil || rec.link == nil && (rec.member.Inc == 0 || rec.levelUnknown)) {
			return 0
		}
	}
	active := r.activeRecords()
	level := min(r.self.level, r.active.dormantLevel)
	for _, rec := range active {
		if v := r.view(rec); v.Inc != 0 && v.Status.listed() && v.Status != StatusLeft {
			level = min(level, v.Level)
		}
		if rec.link != nil {
			level = min(level, rec.link.peer.level)
		}
	}
	return level
}
