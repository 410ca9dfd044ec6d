package plan

import "time"

// A Retention says which pushes and chunks stay in the keyspace.
type Retention struct {
	// Pushes is how many of the newest pushes stay, and also how many of the newest
	// complete ones, so that failed pushes do not displace the history.
	Pushes int
	// Grace is how long a push stays after it was displaced, and how long an unreferenced
	// chunk stays after it was written. It covers uploads in progress and clock skew.
	Grace time.Duration
}

// DefaultRetention is the retention of the meshkv command.
var DefaultRetention = Retention{Pushes: 10, Grace: 10 * time.Minute}

// Split divides the history into the pushes that stay, and those to delete.
//
// A push stays while any host reports it as live. The report of a host behind a partition
// thus protects the push that a pusher on the other side builds on.
func (r Retention) Split(h History, hosts []Host, now time.Time) (keep, drop History) {
	complete := 0         // number of newer complete pushes
	var successorMs int64 // time of the next newer complete push
	for i, p := range h {
		recent := i < r.Pushes || p.State == Complete && complete < r.Pushes
		justDisplaced := r.Protects(time.UnixMilli(max(p.TimeMs, successorMs)), now)
		inUse := p.StateAt(now) == Staged || isLive(p, hosts)
		if recent || justDisplaced || inUse {
			keep = append(keep, p)
		} else {
			drop = append(drop, p)
		}
		if p.State == Complete {
			complete, successorMs = complete+1, p.TimeMs
		}
	}
	return keep, drop
}

// Protects reports whether something that was written at the given time is too young to delete.
func (r Retention) Protects(written, now time.Time) bool { return now.Sub(written) < r.Grace }
