package plan

import "time"

// A Retention says which pushes and chunks stay in the keyspace.
type Retention struct {
	// Pushes is how many of the newest pushes stay, and also how many of the newest
	// complete ones, so that failed pushes do not displace the history. Pushes with
	// equal contents count as one.
	Pushes int
	// Repeats is how many pushes stay in addition, because a newer one that stays has their contents.
	Repeats int
	// Grace is how long a push stays after it was displaced, and how long an unreferenced
	// chunk stays after it was written. It covers uploads in progress and clock skew.
	Grace time.Duration
}

// DefaultRetention is the retention of the meshkv command.
var DefaultRetention = Retention{Pushes: 10, Repeats: 200, Grace: 10 * time.Minute}

// Split divides the history into the pushes that stay, and those to delete.
//
// A push stays while any host reports it as live. The report of a host behind a partition
// thus protects the push that a pusher on the other side builds on.
func (r Retention) Split(h History, hosts []Host, now time.Time) (keep, drop History) {
	recent := r.recent(h)
	var successorMs int64 // time of the next newer complete push
	for _, p := range h {
		justDisplaced := r.Protects(time.UnixMilli(max(p.TimeMs, successorMs)), now)
		inUse := p.StateAt(now) == Staged || isLive(p, hosts)
		if recent[p.ID] || justDisplaced || inUse {
			keep = append(keep, p)
		} else {
			drop = append(drop, p)
		}
		if p.State == Complete {
			successorMs = p.TimeMs
		}
	}
	return keep, drop
}

// recent returns the IDs of the pushes that stay because of Pushes and Repeats.
func (r Retention) recent(h History) map[string]bool {
	ids, all, complete := make(map[string]bool), make(map[string]bool), make(map[string]bool)
	admit := func(set map[string]bool, contents string) bool {
		if set[contents] || len(set) >= r.Pushes {
			return false
		}
		set[contents] = true
		return true
	}
	repeats := 0
	for _, p := range h {
		contents := p.Contents()
		isNew := admit(all, contents)
		switch {
		case p.State == Complete && admit(complete, contents):
			ids[p.ID] = true
			// A rollback needs the record which says that p has run.
			if witness, ok := h.first(func(q Push) bool { return q.Replaces == p.ID && q.State == Complete }); ok {
				ids[witness.ID] = true
			}
		case isNew:
			ids[p.ID] = true
		case (all[contents] || complete[contents]) && repeats < r.Repeats:
			ids[p.ID] = true
			repeats++
		}
	}
	return ids
}

// Protects reports whether something that was written at the given time is too young to delete.
func (r Retention) Protects(written, now time.Time) bool {
	return now.Sub(written) < r.Grace
}
