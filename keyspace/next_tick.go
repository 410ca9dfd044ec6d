package keyspace

import "time"

// NextDue returns the earliest time at which Tick may have work to do, assuming that no
// other method is called first. Ticks before that time can be skipped without any
// effect. The result may be too early, or in the past. Every kind of work that Tick
// does must be accounted for here.
func (k *Keyspace) NextDue(now time.Time) time.Time {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case k.dropped: // a dropped keyspace has no work
		return now.Add(sweepEvery)
	case k.rep.Choked(): // poll: the disk does not signal when it has caught up
		return now
	case k.acks.len() > 0: // poll: membership can change without a call
		return now
	case k.compaction != notCompacting:
		return now
	}
	due := k.sweepAt
	if at, ok := k.rep.NextDue(); ok {
		due = earlier(due, at)
	}
	if at, ok := k.lifetimes.nextDue(); ok {
		due = earlier(due, time.UnixMilli(at))
	}
	if at, ok := k.ephemerals.nextDue(); ok {
		due = earlier(due, time.UnixMilli(at))
	}
	return due
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
