package replica

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/storage"
)

// The leader runs the keyspace's clock (see machine.Time), and stamps every command with
// it. The clock never runs faster than real time, so a TTL never ends early:
//
//   - Within a term, the clock advances with the leader's monotonic clock.
//   - A new leader continues from the last stamp in the log, plus the time since it applied
//     that stamp. It applied the stamp after its predecessor issued it, so the sum is never
//     ahead of the predecessor's clock.
//
// A server that is elected right after it started, as after a restart of the whole cluster,
// cannot measure how long ago the last stamp was issued. Only then does the wall clock count:
// the new leader advances the clock by the wall time that has passed since that stamp.

const (
	// maxOffsetError is how far Time.Wall may differ from the leader's wall clock before
	// the offset is corrected. The tolerance keeps expiry times stable across leaders.
	maxOffsetError = 50 * time.Millisecond
	// minTickInterval is the shortest time between two commands that only delete expired
	// keys. Reads and writes do not wait for it.
	minTickInterval = 10 * time.Millisecond
	// maxTickInterval is the longest time between two stamps while any key has a TTL. A
	// follower that has restarted needs a recent stamp to continue the clock.
	maxTickInterval = 5 * time.Second
)

// A leaderClock is the keyspace's clock during one term. It is safe for concurrent use.
type leaderClock struct {
	start   int64     // the clock's value at the instant started
	started time.Time // a monotonic reading
	wall    func() time.Time
	offset  atomic.Int64
}

// newLeaderClock continues the clock from last, the latest stamp in the log, which this
// replica applied at the instant applied. The argument witnessed is true if this process
// has followed the clock while it was running.
func newLeaderClock(last machine.Time, applied time.Time, witnessed bool, wall func() time.Time) *leaderClock {
	c := &leaderClock{start: last.Clock, started: applied, wall: wall}
	c.offset.Store(last.Offset)
	byWall := max(wall().UnixMilli()-last.Offset, 1)
	if now := time.Now(); last == (machine.Time{}) || !witnessed && byWall > c.at(now) {
		c.start, c.started = byWall, now
	}
	return c
}

func (c *leaderClock) at(now time.Time) int64 { return c.start + now.Sub(c.started).Milliseconds() }

func (c *leaderClock) now() machine.Time {
	now := time.Now()
	t := machine.Time{Clock: c.at(now), Offset: c.offset.Load()}
	drift := c.wall().UnixMilli() - t.Wall()
	// A pause between the two readings would look like drift.
	if max(drift, -drift) > maxOffsetError.Milliseconds() && time.Since(now) < maxOffsetError/10 {
		t.Offset += drift
		c.offset.Store(t.Offset)
	}
	return t
}

// A timekeeper holds a replica's knowledge of the keyspace's clock.
type timekeeper struct {
	group     atomic.Pointer[group.Group] // nil until the replica has started
	clock     atomic.Pointer[leaderClock] // nil unless this replica is the leader and has taken over
	witnessed atomic.Bool                 // this process has followed the clock while it was running
	scheduled atomic.Int64                // the expiry that expireKeys is waiting for
	wake      chan struct{}               // capacity 1; signaled when a key expires before that
}

// onStamp is called after applying a log entry of a keyspace that has a clock. The caller
// must hold state.mu.
func (k *timekeeper) onStamp(r *Replica) {
	// A replica that replays its log after a restart of the whole cluster does so under a
	// new leader. If that is another server, it will stamp the current time at once.
	if g := k.group.Load(); g != nil && !k.witnessed.Load() {
		leader := nodeOf(g.Leader().Addr)
		k.witnessed.CompareAndSwap(false, leader != "" && leader != r.cfg.Node)
	}
	if next, ok := r.state.machine.NextExpiry(); ok && next < k.scheduled.Load() {
		wait.Notify(k.wake)
	}
}

// startClock starts this replica's clock for a new term. All entries of earlier leaders must
// be applied.
func (r *Replica) startClock() *leaderClock {
	r.state.mu.Lock()
	last, applied := r.state.machine.Time(), r.state.stampedAt
	r.state.mu.Unlock()
	c := newLeaderClock(last, applied, r.time.witnessed.Swap(true), r.cfg.now)
	r.time.clock.Store(c)
	return c
}

// propose appends an encoded command to the log of this replica, which must be the leader.
// If the clock is not running yet, the command gets no stamp, and the state machine rejects
// it with machine.ErrClock.
func (r *Replica) propose(ctx context.Context, cmd []byte) (outcome, error) {
	turn, err := r.reservations.admit(ctx, cmd)
	defer r.reservations.finish(turn)
	if err != nil {
		return outcome{}, err
	}
	return r.batcher.propose(ctx, r.to, r.stamped(cmd))
}

// stamped returns cmd with the leader's stamp, if the keyspace has a clock.
func (r *Replica) stamped(cmd []byte) []byte {
	if c := r.time.clock.Load(); c != nil && r.state.hasClock.Load() {
		return machine.Stamp(c.now(), cmd)
	}
	return cmd
}

// tick advances the keyspace's clock, and deletes up to machine.MaxExpiredKeys expired keys.
func (r *Replica) tick(ctx context.Context) error {
	if r.time.clock.Load() == nil {
		return r.group.NotLeader()
	}
	if err := r.proposeAsLeader(ctx, &machine.Tick{}); !errors.Is(err, machine.ErrClock) {
		return err
	}
	return nil
}

// nextExpiry returns machine.View.NextExpiry, or math.MaxInt64 if nothing will expire. It
// also returns when this replica last applied a stamp.
func (s *state) nextExpiry() (clock int64, stampedAt time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if clock, ok := s.machine.NextExpiry(); ok {
		return clock, s.stampedAt
	}
	return math.MaxInt64, s.stampedAt
}

// expireKeys deletes keys when they expire, until ctx is done. Reads and writes do not
// depend on it, but watches and read-only replicas do.
func (r *Replica) expireKeys(ctx context.Context, c *leaderClock) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for first := true; ctx.Err() == nil; first = false {
		r.time.scheduled.Store(math.MaxInt64) // from here on, any new TTL causes a wakeup
		next, stampedAt := r.state.nextExpiry()
		r.time.scheduled.Store(next)
		now, idle := c.now().Clock, time.Since(stampedAt)
		delay := min(time.Duration(min(next-now, maxTickInterval.Milliseconds()))*time.Millisecond, maxTickInterval-idle)
		if timer.Stop(); next != math.MaxInt64 {
			if first || delay <= 0 {
				r.tickAndPause(ctx, now)
				continue
			}
			timer.Reset(delay)
		}
		select {
		case <-ctx.Done():
		case <-r.time.wake:
		case <-timer.C:
		}
	}
}

// tickAndPause proposes a tick. It then pauses, unless keys that had expired by now remain.
func (r *Replica) tickAndPause(ctx context.Context, now int64) {
	pause := minTickInterval
	if err := r.tick(ctx); err != nil {
		r.log.Debug("failed to commit the expiry of keys; will retry", "err", err)
		pause = time.Second
	} else if next, _ := r.state.nextExpiry(); next <= now {
		return
	}
	_ = wait.Sleep(ctx, pause) // the caller checks ctx
}

// readTime returns the time at which a linearizable read on the leader takes place, or the
// zero Time if the keyspace has no clock. The read must see no key that has expired by then;
// due reports whether the state still has such a key.
func (r *Replica) readTime() (now machine.Time, due bool, err error) {
	if !r.state.hasClock.Load() {
		return now, false, nil
	}
	c := r.time.clock.Load()
	if c == nil {
		return now, false, r.group.NotLeader()
	}
	now = c.now()
	next, _ := r.state.nextExpiry()
	return now, next <= now.Clock, nil
}

// expireBeforeRead deletes the keys that have expired by now. A read must not merely hide
// them: the next leader's clock may be slightly behind, and they would reappear.
//
// If the disk is full, the keys stay visible, because reads must keep working.
func (r *Replica) expireBeforeRead(ctx context.Context, now machine.Time) error {
	for next := int64(0); next <= now.Clock; next, _ = r.state.nextExpiry() {
		switch err := r.tick(ctx); {
		case errors.Is(err, storage.ErrFull):
			return nil
		case err != nil: // whatever happened to the tick, the read is safe to retry
			return r.group.NotLeader()
		}
	}
	return nil
}
