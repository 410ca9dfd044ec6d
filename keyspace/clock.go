package keyspace

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/storage"
)

// MaxClockDrift is how far a remote HLC timestamp may be ahead of the local wall clock
// and still advance the local HLC. A write whose timestamp is further ahead is still
// applied, and wins against concurrent values of the same key. But its timestamp does
// not advance the local HLC, and is counted in the statistics.
const MaxClockDrift = 5 * time.Second

// boundAhead is how far ahead of the wall clock a Clock sets the upper bound on its
// timestamps that it stores on disk. After a crash, the node's timestamps start at that
// bound. boundAhead must therefore be less than MaxClockDrift, or peers would consider
// the node's clock wrong.
const boundAhead = 4 * time.Second

// A Clock is a node's hybrid logical clock (HLC). It persists an upper bound on its
// timestamps, so that they keep increasing across restarts. It is safe for concurrent
// use.
type Clock struct {
	last  atomic.Uint64
	bound atomic.Uint64 // persisted upper bound on issued timestamps

	observed atomic.Uint64               // the newest remote timestamp that has advanced last
	queued   atomic.Pointer[queuedBound] // see extendAlongside
}

// A queuedBound is an upper bound that has been passed to the store's writer.
type queuedBound struct {
	bound  crdt.HLC
	ticket storage.Ticket
}

// requeueAfter is how far the wall clock advances between two calls of storage.Writer.Bound in
// extendAlongside.
const requeueAfter = 100 * time.Millisecond

// NewClock returns a clock that continues after the persisted bound, so that no
// timestamp from before a restart is issued again.
func NewClock(bound crdt.HLC) *Clock {
	c := &Clock{}
	c.last.Store(uint64(bound))
	return c
}

// BoundAt returns the highest HLC bound that a process with a correct wall clock can
// have persisted by the given time.
func BoundAt(now time.Time) crdt.HLC { return crdt.HLCAt(now.Add(boundAhead).UnixMilli()) }

// Rewind resets the clock to the given wall time. Use it after a wall clock that was
// far ahead has been corrected. Later timestamps may be lower than timestamps that were
// already issued.
func (c *Clock) Rewind(now time.Time) { c.last.Store(uint64(crdt.HLCAt(now.UnixMilli()))) }

// Now issues the next timestamp.
func (c *Clock) Now(now time.Time) crdt.HLC {
	wall := now.UnixMilli()
	for {
		last := c.last.Load()
		next := crdt.HLC(last).Next(wall)
		if c.last.CompareAndSwap(last, uint64(next)) {
			return next
		}
	}
}

// next returns the timestamp that Now would issue, without issuing it.
func (c *Clock) next(now time.Time) crdt.HLC { return c.Last().Next(now.UnixMilli()) }

// Covered reports whether the next timestamp is within the upper bound that is stored
// on disk. If it is not, call Extend before issuing the timestamp.
func (c *Clock) Covered(now time.Time) bool { return uint64(c.next(now)) <= c.bound.Load() }

// Extend stores a new upper bound on the clock's timestamps on disk, ahead of the next
// timestamp. The old bound applies until Extend returns. It returns storage.ErrFull
// while the disk is full.
func (c *Clock) Extend(ctx context.Context, w *storage.Writer) error {
	return c.ExtendAt(ctx, time.Now(), w)
}

// ExtendAt is like Extend, but takes the current wall-clock time as an argument.
func (c *Clock) ExtendAt(ctx context.Context, now time.Time, w *storage.Writer) error {
	if q := c.queued.Load(); q != nil && c.adopt(q, w) && c.Covered(now) {
		return nil
	}
	bound := c.nextBound(now)
	failpoint.Hit("keyspace.bound.before-persist")
	if err := w.WaitIfRoom(ctx, w.Bound(bound)); err != nil {
		return fmt.Errorf("cannot reserve timestamps for new writes: write the clock's upper bound to disk: %w", err)
	}
	failpoint.Hit("keyspace.bound.after-persist")
	c.raiseBound(bound)
	return nil
}

// nextBound measures boundAhead from the wall clock, not from the last timestamp. Otherwise each
// quick restart would push the clock further ahead.
func (c *Clock) nextBound(now time.Time) crdt.HLC {
	return max(BoundAt(now), c.next(now)+crdt.HLCAt(100))
}

// raiseBound records that a bound is on disk, and reports whether it is the highest so far.
func (c *Clock) raiseBound(bound crdt.HLC) (raised bool) {
	for {
		old := c.bound.Load()
		if old >= uint64(bound) || c.bound.CompareAndSwap(old, uint64(bound)) {
			return old < uint64(bound)
		}
	}
}

// extendAlongside adds a new bound to the commit of a write that needs no bound on disk: a peer's
// write, or one to a system keyspace. A local write that follows then need not wait for the disk,
// and the bound costs no commit of its own. It does not block.
func (c *Clock) extendAlongside(now time.Time, w *storage.Writer) {
	bound := c.nextBound(now)
	if q := c.queued.Load(); q != nil {
		if bound.WallMs()-q.bound.WallMs() < requeueAfter.Milliseconds() || !wait.Closed(q.ticket.Done()) {
			return
		}
		c.adopt(q, w)
	}
	c.queued.Store(&queuedBound{bound, w.Bound(bound)})
}

// adopt raises the clock's bound to q if that is on disk, and reports whether it did.
func (c *Clock) adopt(q *queuedBound, w *storage.Writer) bool {
	return wait.Closed(q.ticket.Done()) && w.Wait(context.Background(), q.ticket) == nil && c.raiseBound(q.bound)
}

// ExtendDue reports whether a new upper bound on the timestamps should be written to
// disk now. That is the case if the clock is close to the current bound and has
// recently issued its newest timestamp. An idle node thus writes nothing to disk; in exchange, its next write
// must wait until a new bound is on disk.
func (c *Clock) ExtendDue(now time.Time) bool {
	left := crdt.HLC(c.bound.Load()).WallMs() - c.next(now).WallMs()
	used := now.UnixMilli() - c.Last().WallMs()
	return left < boundAhead.Milliseconds()/2 && used < boundAhead.Milliseconds() && c.issuedLast()
}

// issuedLast reports whether the newest timestamp is a local one.
func (c *Clock) issuedLast() bool { return c.last.Load() != c.observed.Load() }

// NextExtend returns the time at which ExtendDue becomes true, assuming that no more
// timestamps are issued or observed. ok is false if that never happens.
func (c *Clock) NextExtend(now time.Time) (at time.Time, ok bool) {
	if c.ExtendDue(now) {
		return now, true
	}
	ms := crdt.HLC(c.bound.Load()).WallMs() - boundAhead.Milliseconds()/2 + 1
	used := ms - c.Last().WallMs()
	return time.UnixMilli(ms), ms > now.UnixMilli() && used < boundAhead.Milliseconds() && c.issuedLast()
}

// Last returns the newest timestamp that was issued or observed.
func (c *Clock) Last() crdt.HLC { return crdt.HLC(c.last.Load()) }

// Observe advances the clock to the remote timestamp h, unless h is more than
// MaxClockDrift ahead of now.
func (c *Clock) Observe(now time.Time, h crdt.HLC) {
	if h.WallMs() > now.Add(MaxClockDrift).UnixMilli() {
		return // the replicator counts such timestamps
	}
	for {
		last := c.last.Load()
		if uint64(h) <= last {
			return
		}
		if c.last.CompareAndSwap(last, uint64(h)) {
			c.observed.Store(uint64(h))
			return
		}
	}
}
