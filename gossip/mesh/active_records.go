package mesh

import "math"

// Most members of a large cluster need no work from a given node: they are alive, and the
// node neither has nor wants a link to them. The roster's periodic work skips the records
// of these dormant members, so that its cost does not depend on the cluster's size.

// activeRecords caches the records that are not dormant.
type activeRecords struct {
	records []*record // sorted by name; may include records that have become dormant
	// The following fields summarize the dormant records of live members.
	dormantAlive int
	dormantLevel int // the lowest protocol level

	// stale must be set when a record is added or deleted, or may stop being dormant.
	stale bool
}

// dormant reports whether rec needs no dial, timer or route.
func (r *roster) dormant(rec *record) bool {
	m := &rec.member
	return (m.Status == StatusAlive || m.Status == StatusLeft) && len(m.relays) == 0 &&
		rec.link == nil && rec.linklessSince.IsZero() && !rec.suspect && rec.suspectUntil.IsZero() && !rec.joinOnce &&
		rec.futureInc == 0 && rec.unreachableInc == 0 && rec.claimDialsLeft == 0 && !rec.orphan() && !r.wants(m.Name)
}

// activeRecords returns the records that may need work, sorted by name.
func (r *roster) activeRecords() []*record {
	// Relays and gateways change without notice, so a node that uses them always scans.
	relayed := len(r.relays) > 0 || r.partial()
	if !r.active.stale && !relayed {
		return r.active.records
	}
	a := activeRecords{dormantLevel: math.MaxInt, stale: relayed}
	for _, rec := range r.order {
		switch m := &rec.member; {
		case !r.dormant(rec):
			a.records = append(a.records, rec)
		case m.Status == StatusAlive:
			a.dormantAlive++
			if m.Inc != 0 && !rec.left() {
				a.dormantLevel = min(a.dormantLevel, m.Level)
			}
		}
	}
	r.active = a
	return a.records
}

// noteChange records that the member list has changed.
func (r *roster) noteChange() {
	r.version++
	r.active.stale = true
}
