package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/storage"
)

const (
	// tickInterval is the time between ticks while any keyspace has work that is due.
	tickInterval = 50 * time.Millisecond
	// housekeepingInterval is the period of housekeeping, and thus the longest time that an
	// idle node sleeps between two ticks.
	housekeepingInterval = 2 * pulse.Beat
	// housekeepingBatch bounds the average number of replicas that housekeeping checks per
	// period. A node with more replicas checks them less often: every 9.6 s with 1,000.
	housekeepingBatch = 128
)

// tick drives the node's time-based work until ctx is done. An idle node sleeps until
// the next deadline, or until a call on a keyspace creates new work. That work is never
// urgent, so the wakeup may come up to tickInterval after the call.
//
// tick signals on extend when [Node.extendClock] must persist a new upper bound for the
// node's timestamps.
func (n *Node) tick(ctx context.Context, extend chan<- struct{}) {
	var nextHousekeeping time.Time
	periods := 0 // of housekeeping, since it last checked the replicas
	timer := time.NewTimer(tickInterval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.incarnations.ClosedPending():
			n.incarnations.PropagateClosed()
			continue
		case <-n.env.Doze.Woken():
		case <-timer.C:
		}
		n.env.Doze.Wake()
		now, wall := time.Now(), n.cfg.now()
		all, checkAll := n.replicas.All(), false
		if !now.Before(nextHousekeeping) {
			nextHousekeeping = now.Add(pulse.Until(now, housekeepingInterval))
			n.forward.Sweep(now)
			periods++
			checkAll = periods*housekeepingBatch >= len(all)
		}
		starting := n.replicas.MemberList() == knowledge.NotSynced
		for _, r := range all {
			if checkAll || starting || isSyncing(r) || !r.Keyspace.CachedNextDue(wall).After(wall) {
				r.Keyspace.Tick(wall)
			}
		}
		n.replicas.Tick(ctx)
		if n.writer != nil && n.clock.ExtendDue(wall) {
			wait.Notify(extend)
		}
		if checkAll {
			periods = 0
			n.checkReplicas(ctx, wall, all)
		}
		if n.mesh.ShedsLoad() { // send the summaries and announcements of all keyspaces in one wakeup
			timer.Reset(pulse.Until(time.Now(), pulse.Beat))
			continue
		}
		next := n.env.Doze.Until(now.Add(tickInterval), nextHousekeeping, func() time.Time { return now.Add(n.nextDue(wall).Sub(wall)) })
		timer.Reset(time.Until(next))
	}
}

// isSyncing reports whether r is in its initial sync. That has no deadline, so every tick polls it.
func isSyncing(r *replicas.Replica) bool {
	return (!r.Serves() || r.State() == knowledge.NotSynced) && !r.Gone()
}

// checkReplicas runs the periodic checks that are not urgent. wall is the current time by Config.Now.
func (n *Node) checkReplicas(ctx context.Context, wall time.Time, all []*replicas.Replica) {
	n.replicas.RebuildDamaged(wall)
	n.replicas.RepairRegistry(ctx)
	n.replicas.SweepOrphans(ctx, time.Now())
	n.history.ReviewAll()
	for _, p := range n.links.All() {
		for _, r := range all {
			r.Keyspace.SetRTT(p.ID, p.Link.RTT())
		}
	}
}

// nextDue returns the time at which tick next has work to do. It may be in the past.
func (n *Node) nextDue(now time.Time) time.Time {
	due := now.Add(housekeepingInterval)
	if n.writer != nil {
		if at, ok := n.clock.NextExtend(now); ok && at.Before(due) {
			due = at
		}
	}
	if n.replicas.MemberList() == knowledge.NotSynced {
		return now
	}
	for _, h := range n.replicas.All() {
		if isSyncing(h) {
			return now
		}
		if at := h.Keyspace.CachedNextDue(now); at.Before(due) {
			due = at
		}
		if due.Before(now.Add(tickInterval)) { // already the shortest possible sleep, so the remaining replicas need no check
			return due
		}
	}
	return due
}

// extendClock persists an upper bound for the timestamps of the node's hybrid logical
// clock, so that timestamps do not go backwards after a restart. It moves the bound
// forward whenever Node.tick signals on due. It runs in its own goroutine, so that
// Node.tick never waits for the disk.
func (n *Node) extendClock(ctx context.Context, due <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-due:
			if !n.clock.ExtendDue(n.cfg.now()) { // a stale signal: the bound has been moved since it was sent
				continue
			}
			if err := n.clock.ExtendAt(ctx, n.cfg.now(), n.writer); err != nil && !errors.Is(err, storage.ErrFull) && ctx.Err() == nil {
				n.end.cancel(fmt.Errorf("%w: %w", ErrDataDir, err))
				return
			}
		}
	}
}
