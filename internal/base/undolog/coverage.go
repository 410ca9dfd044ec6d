package undolog

import (
	"context"
	"strings"
)

// lateMs is how long a write from before a time T must have been under way to count as late,
// if it arrives after T. It allows for the usual replication lag and clock skew.
const lateMs = 1000

// A Query selects the changes of some keys after a time.
type Query struct {
	AtMs   int64 // in Unix milliseconds, by the clock of the replica's node
	Prefix string
	Exact  bool // only the key that equals Prefix
	// CatchingUp is true if the replica is stale, and is about to receive the writes that it
	// has missed.
	CatchingUp bool
	// Predecessor, if not nil, is the log of the removed keyspace that this one was restored from.
	// [Log.Keys] continues there after the oldest record of its own log.
	Predecessor *Log
	// Lenders, if not nil, provide the writes that the log has missed. A timeline then has each write at the time
	// when it was made, so its states need not be those of any replica.
	Lenders Lenders
}

func (q Query) match(key string) bool {
	return strings.HasPrefix(key, q.Prefix) && (!q.Exact || len(key) == len(q.Prefix))
}

// Coverage says how well a log answers a [Query].
type Coverage struct {
	// Gaps lists, oldest first, the intervals after Query.AtMs whose changes may be missing or
	// misdated. If it is empty, the log has the state at that time.
	Gaps []Gap
	// Gap describes the newest of Gaps, or is empty.
	Gap string
	// Whole is true if the only gap is that the keyspace had not been created yet.
	Whole bool
	// FromMs is the time back to which the changes were read.
	FromMs int64
	// FirstMs and LastMs are the times of the first and last record after Query.AtMs, or 0.
	FirstMs, LastMs int64
	// Late counts the changes after Query.AtMs that may have been made before that time.
	Late int
	// Repaired counts the records after Query.AtMs that have come from anti-entropy, and so have
	// neither an author nor an exact time.
	Repaired int
	// Delayed is true if a record after Query.AtMs has been under way for longer than usual.
	Delayed bool
}

// MissedWrites reports whether some write of the period has arrived late, or only by anti-entropy.
func (c Coverage) MissedWrites() bool { return c.Repaired > 0 || c.Delayed }

// MissedWrites is [Coverage.MissedWrites] for a query that has not been read yet.
func (l *Log) MissedWrites(ctx context.Context, q Query) (bool, error) {
	c, err := l.coverage(ctx, q)
	return c.MissedWrites(), err
}

// coverage returns the coverage of q. Call it after reading the records, which may be evicted or
// found damaged meanwhile.
func (l *Log) coverage(ctx context.Context, q Query) (c Coverage, err error) {
	snap, err := l.snapshot()
	if err != nil {
		return c, err
	}
	// The replica may have been missing writes from its last record that is not stale, until
	// it has caught up. If the scan is in such an interval, caughtUp is the interval's end.
	var caughtUp, current int64
	if q.CatchingUp {
		caughtUp = l.store.opts.Now().UnixMilli()
	}
	reached := false
	skip := func(s segment) bool {
		if reached || s.regularFrom <= q.AtMs {
			return false
		}
		caughtUp, c.FirstMs = 0, s.regularFrom
		return true
	}
	err = l.backward(ctx, snap, skip, func(_ Position, r *record) bool {
		if reached = reached || r.at <= q.AtMs; reached {
			if r.flags&flagStale != 0 {
				return caughtUp != 0
			}
			if current = r.at; r.at == q.AtMs { // the gap starts right after this record
				caughtUp = 0
			}
			return false
		}
		c.Late, c.FirstMs = c.Late+r.late(q), r.at
		c.Delayed = c.Delayed || r.delay > lateMs
		if r.flags&(flagCatchUp|flagUndated) != 0 {
			c.Repaired++
		}
		if r.flags&flagStale == 0 {
			caughtUp = 0
		} else if r.flags&flagCatchUp != 0 && caughtUp == 0 {
			caughtUp = r.at
		}
		return true
	})
	reach, ok := l.Reach()
	if err != nil {
		return c, err
	} else if !ok {
		return c, ErrErased
	}
	if c.FromMs = q.AtMs; c.FirstMs != 0 {
		c.LastMs = snap.lastAt
	}
	switch {
	case !reached && q.AtMs < reach.Start.ToMs:
		c.FromMs, c.Gaps = reach.Start.ToMs, []Gap{{0, max(reach.Start.ToMs, caughtUp), reach.Start.Reason}}
	case caughtUp != 0 && current == 0:
		c.Gaps = []Gap{{0, caughtUp, "the node had caught up with its peers"}}
	case caughtUp != 0:
		c.Gaps = []Gap{{current, caughtUp, "the node was down or cut off"}}
	}
	c.Whole = reach.Whole && c.FromMs > q.AtMs
	c.addGaps(reach.Gaps, q.AtMs)
	return c, nil
}

// addGaps adds those of a log's recorded gaps that end after atMs, and updates c.Gap.
func (c *Coverage) addGaps(gaps []Gap, atMs int64) {
	for _, g := range gaps {
		if g.ToMs > atMs {
			c.Gaps, c.Whole = addGap(c.Gaps, g), false
		}
	}
	if n := len(c.Gaps); n > 0 {
		c.Gap = c.Gaps[n-1].String()
	}
}

// late returns how many of the changes in r may have been made before q.AtMs.
func (r *record) late(q Query) (n int) {
	switch undated := r.flags&flagUndated != 0; {
	case undated && r.flags&flagStale != 0: // made while the replica was stale, which coverage checks
	case undated && r.empty():
		return 1
	case undated || r.delay > lateMs && r.at-r.delay <= q.AtMs:
		r.byKey(q.match, func(string, *record) { n++ })
	}
	return n
}
