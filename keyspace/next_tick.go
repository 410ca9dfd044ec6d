package keyspace

import "time"

// NextDue returns the earliest time at which Tick may have work to do, assuming that no
// other method is called first. Ticks before that time can be skipped without any
// effect. The result may be too early, or in the past. Every kind of work that Tick
// does must be accounted for here.
func (k *Keyspace) NextDue(now time.Time) time.Time {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.nextDue(now)
}

// CachedNextDue is like NextDue, but costs an idle keyspace only an atomic load. The result is
// recomputed after a write, a frame or a tick. It can miss rarer causes of work, such as new
// settings, so the caller must also tick the keyspace every few seconds.
func (k *Keyspace) CachedNextDue(now time.Time) time.Time {
	if at := k.dueAt.Load(); at != 0 {
		return time.Unix(0, at)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	due := k.nextDue(now)
	if due.After(now) {
		k.dueAt.Store(due.UnixNano())
	}
	return due
}

// nextDue implements NextDue. The caller holds k.mu.
func (k *Keyspace) nextDue(now time.Time) time.Time {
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
