package mesh

import "time"

// This file derives the member states and events that the roster reports to its callers.

// view returns the member state that is exposed to callers. If the member's link leads
// to a newer process than the one that serf knows, view reports the newer process
// immediately. serf catches up once it has declared the old process dead.
func (r *roster) view(rec *record) Member {
	m := rec.member
	if l := rec.link; l != nil && m.Status != StatusUnknown && m.Status != StatusReaped && l.peer.inc > m.Inc {
		m.Inc, m.Addr, m.Level, m.Status = l.peer.inc, l.peer.addr, l.peer.level, StatusAlive
	}
	switch {
	case rec.left() && m.Inc == rec.member.Inc:
		m.Status = StatusLeft
	case m.Status == StatusAlive && rec.suspect, m.Status == StatusFailed && (rec.hasLiveLink() || !rec.suspectUntil.IsZero()):
		m.Status = StatusSuspect
	}
	return m
}

// left reports whether the member counts as having left, regardless of serf's status.
// That is the case if the member's current process announced its leave on a link, or if
// the member has failed and an operator removed it.
func (rec *record) left() bool {
	switch rec.member.Status {
	case StatusUnknown, StatusReaped:
		return false
	case StatusFailed:
		if rec.forceRemoved && rec.removedInc == rec.member.Inc && !rec.hasLiveLink() {
			return true
		}
	}
	return rec.bye != 0 && rec.bye == rec.member.Inc
}

// hasLiveLink reports whether the peer has a link that still carries traffic. SWIM may
// declare such a peer failed, because UDP is blocked or most other members cannot reach
// the peer. This node then reports the peer as suspect instead.
func (rec *record) hasLiveLink() bool { return rec.link != nil && rec.link.live }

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
		if v := r.view(rec); v.Status != StatusUnknown && v.Status != StatusReaped {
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
		if v := r.view(rec); v.Inc != 0 && v.Status != StatusLeft && v.Status != StatusReaped && v.Status != StatusUnknown {
			level = min(level, v.Level)
		}
		if rec.link != nil {
			level = min(level, rec.link.peer.level)
		}
	}
	return level
}
