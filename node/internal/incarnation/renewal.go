package incarnation

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
)

const (
	// minRenewInterval is the minimum time between two changes of this node's
	// incarnation. It prevents a busy loop if peers close each new incarnation right
	// away.
	minRenewInterval = time.Second
	// renewFlushTimeout is how long the node waits, after switching to a new
	// incarnation, for its rewritten ephemeral keys to reach its peers. It then
	// reconnects its links under the new incarnation.
	renewFlushTimeout = 300 * time.Millisecond
	// announceDelay is how long a routine renewal lets its announcement spread.
	announceDelay = time.Second
)

// RunRenewals replaces this node's incarnation whenever it is old or can no longer write,
// the node's address changes, or a wrong clock is corrected. It also retries writing the
// incarnation file while the disk is full.
//
// It returns nil when ctx is done or the node is draining. After an error, the node must stop.
func (m *Manager) RunRenewals(ctx context.Context) error {
	env := m.cfg.Env
	timer := time.NewTimer(0)
	defer timer.Stop()
	var timed crdt.Inc // the incarnation that the timer is set for; set once each, so that clock steps cannot move the timer
	suspected := repairNothing
	for {
		if inc := env.Writing(); inc != timed {
			timed = inc
			timer.Reset(renewAt(inc, m.cfg.RenewAfter).Sub(m.cfg.Now()))
		}
		reason := "the previous incarnation reached its maximum age"
		routine := false
		action := func() error { return m.renew(ctx, reason, routine) }
		select {
		case <-ctx.Done():
			return nil
		case <-m.cfg.Notices.lost:
			if m.Cause() == keyspace.CauseAge {
				continue
			}
			reason = "other nodes closed the previous incarnation because they considered this node gone"
			if m.belowHorizon() {
				reason = "the previous incarnation is too old for peers to accept its writes: this machine's clock was behind, or the node was offline for too long"
			}
		case <-m.cfg.Mesh.Moved():
			reason = "the address of this node has changed"
		case <-m.diskFull:
			action = func() error { return m.persist(env.Writing()) }
		case <-time.After(pulse.Until(time.Now(), clockCheckInterval)):
			// Act only if two checks in a row agree, because the measured clock offsets
			// of peers lag behind a step of the local clock.
			before := suspected
			if suspected = m.neededClockRepair(); suspected == repairNothing || suspected != before {
				continue
			}
			m.log.Warn("the clock was set back by more than peers tolerate; this node resets its write timestamps to the current time", "now", m.cfg.Now().UTC())
			env.Clock.Rewind(m.cfg.Now())
			if suspected == repairHLC {
				continue
			}
			reason = "the previous incarnation was dated by a clock that was ahead, and that clock has been corrected"
		case <-timer.C:
			routine = true
		}
		if m.cfg.Draining() {
			return nil
		}
		if err := action(); err != nil && ctx.Err() == nil {
			return err
		}
		if wait.Sleep(ctx, minRenewInterval) != nil {
			return nil
		}
	}
}

// renewAt returns when inc is due for renewal. It subtracts a jitter of up to an eighth of
// maxAge, so that nodes that started together do not renew together.
func renewAt(inc crdt.Inc, maxAge time.Duration) time.Time {
	jitter := time.Duration(uint64(inc) % (1 << 10) * uint64(maxAge/8) >> 10)
	return time.UnixMilli(inc.BirthMs()).Add(maxAge - jitter)
}

// Cause returns the most serious reason that any local replica has for making this node
// switch to a new incarnation (writer ID). If all replicas can still write, it returns
// the least serious reason, keyspace.CauseAge.
func (m *Manager) Cause() (cause keyspace.Cause) {
	for _, ks := range m.cfg.Replicas.Keyspaces() {
		cause = max(cause, ks.Cause())
	}
	return cause
}

// belowHorizon reports whether the current incarnation is too old for a peer to accept
// its writes. Each peer forgets the incarnations that started before a certain time,
// its horizon, and rejects their writes.
func (m *Manager) belowHorizon() bool {
	return slices.ContainsFunc(m.cfg.Replicas.Keyspaces(), (*keyspace.Keyspace).TooOld)
}

// next returns a new incarnation (writer ID) for this node. Peers reject incarnations
// that started before a cutoff time, their horizon, so the new one starts after every
// known horizon.
//
// It normally also starts after the current incarnation. The exception is a current
// incarnation that is dated far in the future while the node has no links. The new
// incarnation then starts at the present time.
func (m *Manager) next(now time.Time) crdt.Inc {
	born := now.UnixMilli()
	if current := m.cfg.Env.Writing().BirthMs(); !peers.Postdated(current, now) || m.cfg.Links.Len() > 0 {
		born = max(born, current+1)
	}
	for _, ks := range m.cfg.Replicas.Keyspaces() {
		born = max(born, ks.Horizon().BirthMs()+1)
	}
	return crdt.NewInc(born, rand.Uint64())
}

// renew switches this node to a new incarnation (writer ID), rewrites the node's
// ephemeral keys under the new incarnation, and closes the old incarnation. To other
// nodes, this looks like an instant restart.
//
// Peers hide the ephemeral keys of an incarnation that SWIM has not reported yet. A routine
// renewal can wait, so it announces the new incarnation first, and its keys stay visible.
func (m *Manager) renew(ctx context.Context, reason string, routine bool) error {
	d, now := &m.cfg, m.cfg.Now()
	old, next := d.Env.Writing(), m.next(now)
	if routine {
		if err := d.Directory.Announce(ctx, next); err != nil {
			m.log.Warn("failed to announce the next writer ID; other nodes may briefly hide this node's ephemeral keys", "err", err)
		}
		if wait.Sleep(ctx, announceDelay) != nil || m.cfg.Draining() {
			return nil
		}
		now = m.cfg.Now()
	}
	if m.cfg.DataDir != "" { // record next on disk before using it, so that the node can close it after a crash
		if err := m.persist(next); err != nil {
			return err
		}
	}
	failpoint.Hit("node.renewal.before-use")
	m.cfg.Owners.Set(next, keyspace.Owner{Name: m.cfg.Name, State: crdt.OwnerAlive})
	var sum keyspace.Renewal
	// Block the opening of replicas during the switch. Otherwise a replica could be
	// opened with the old incarnation and be missed by this loop.
	d.Replicas.Exclusive(func() {
		cause := m.Cause()
		d.Env.SetInc(next)
		for _, ks := range d.Replicas.Keyspaces() {
			r := ks.Renew(now, next, cause)
			sum.Put, sum.Superseded, sum.Expired = sum.Put+r.Put, sum.Superseded+r.Superseded, sum.Expired+r.Expired
		}
		if cause != keyspace.CauseDoubted { // another process may be using old too
			m.ended.add(old)
		}
	})
	m.log.Info("this node switched to a new incarnation (writer ID)", "reason", reason, "former", old, "next", next,
		"put_again", sum.Put, "superseded", sum.Superseded, "expired", sum.Expired)
	failpoint.Hit("node.renewal.before-close")
	m.Close(now, old, m.cfg.Name)
	if err := d.Directory.Register(ctx); err != nil { // not fatal: ks.Renew has already rewritten the previous record under the new incarnation
		m.log.Warn("failed to update this node's entry in the member directory after a change of its writer ID; the previous entry stays in effect", "err", err)
	}

	d.Replicas.Flush(ctx, renewFlushTimeout)
	addr := d.Mesh.Addr()
	if err := d.Mesh.SetInc(uint64(next)); err != nil || d.Mesh.Addr() == addr {
		return err
	}
	if err := d.Directory.Register(ctx); err != nil {
		m.log.Warn("failed to update the member directory, which still has the old address of this node", "err", err)
	}
	return nil
}
