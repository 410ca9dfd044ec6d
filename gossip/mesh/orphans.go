package mesh

import (
	"cmp"
	"slices"
	"time"
)

// An orphan is a member that is in this package's member list (the roster) but not in
// serf's. serf will neither detect the failure of such a member nor remove it, so the
// roster does both until serf learns of the member. Orphans are created by
// [Mesh.AddFailed], and when serf is restarted after an address change.

// orphanTimeout is how long a member that serf does not know (an orphan) may stay
// listed as alive. If serf has not learned of the member by then, the member is marked
// as failed. serf normally learns of all live members in its first push/pull with any
// peer.
const orphanTimeout = 15 * time.Second

// AddFailed adds a member to the member list as failed. It is for a member that failed
// before this process could see it. The argument absent is how long the member has been
// gone, and a later call may correct that duration. If member.Level is 0,
// [Mesh.Level] treats the member's protocol level as unknown.
//
// The member can be removed with ForceLeave. It is redialed, and reaped once it has been
// absent for ReapAfter. AddFailed has no effect on a member that the membership protocol
// already knows.
func (m *Mesh) AddFailed(member Member, absent time.Duration) {
	m.mu.Lock()
	added := m.roster.addFailed(time.Now(), member, absent)
	m.mu.Unlock()
	if added {
		m.poke()
	}
}

func (r *roster) addFailed(now time.Time, m Member, absent time.Duration) (added bool) {
	if m.Name == r.self.name || checkName(m.Name) != nil || isFutureDated(r.referenceTime(now), m.Inc) {
		return false
	}
	rec := r.records[m.Name]
	if added = rec == nil; added {
		known := m.Level > 0
		var saved formerMember
		if i := slices.IndexFunc(r.former, func(f formerMember) bool { return f.name == m.Name }); i >= 0 {
			saved = r.former[i]
		}
		m.Status, m.Level = StatusFailed, cmp.Or(m.Level, r.self.level) // 0 would mark the member as running version 0.1
		r.updateMember(now, m)
		rec = r.records[m.Name]
		rec.orphaned, rec.secondhand, rec.levelUnknown = now, saved.addr != m.Addr, !known
		if saved.name != "" && rec.secondhand { // either address may be the newer one, so dial both
			r.former = append(r.former, saved)
		}
		rec.suspectUntil = time.Time{} // no refutation can be on its way
	}
	if since := now.Add(-absent); rec.orphan() && rec.member.Inc == m.Inc && since.Before(rec.goneSince) {
		rec.goneSince = since
	}
	return added
}

// verifyUntil returns the time until which a dial of this member must first verify its cluster
// ID, so as not to merge two clusters by accident. It is zero if this node has seen the member at its address.
//
// A node that moves here from another cluster brings along records of its old peers,
// and AddFailed adds them as failed members. A link to such a peer is unsafe if it
// created its cluster less than rejoinWindow ago. The peer would assume that it had
// lost its disk and that its previous cluster was calling, and would merge its cluster
// with ours.
func (rec *record) verifyUntil() time.Time {
	if !rec.secondhand {
		return time.Time{}
	}
	return rec.goneSince.Add(rejoinWindow)
}

func (rec *record) orphan() bool { return !rec.orphaned.IsZero() }

// orphanAll records that serf has been restarted and no longer knows any of the
// roster's members.
func (r *roster) orphanAll(now time.Time) {
	r.active.stale = true
	for _, rec := range r.order {
		if rec.member.Status != StatusUnknown {
			rec.orphaned = now
		}
	}
}

// tickOrphan handles the timeouts of a member that serf does not know (an orphan). It
// marks the member as failed, or reaps it, when the respective timeout has passed.
func (r *roster) tickOrphan(now time.Time, rec *record) {
	switch m := rec.member; m.Status {
	case StatusAlive:
		if now.Sub(rec.orphaned) >= orphanTimeout {
			m.Status, m.reportsIsolation = StatusFailed, false
			r.updateMember(now, m)
			rec.orphaned = now
		}
	case StatusFailed, StatusLeft:
		if now.Sub(rec.goneSince) >= r.reapAfter {
			r.reaped(now, m)
		}
	}
}
