package services

import (
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
)

// sweepInterval is how often a node looks for the keys of nodes that are gone, in addition
// to doing so after each change of membership.
const sweepInterval = 5 * time.Minute

// A worker does the background work of a Catalog. Catalog.Run owns it. In a cluster that
// has no services, it never asks to be called again.
type worker struct {
	*Catalog
	started time.Time

	loaded     bool // the view has loaded the replica loadedFrom, which may be nil
	loadedFrom *Replica
	settled    bool // the verdicts on nodes cannot change without a change of membership
	repaired   time.Time
	sweepAt    time.Time
	swept      time.Time

	delay time.Duration // the result of step
}

// step does the work that is due, and returns when it should be called again at the
// latest. Zero means only after a notification.
func (w *worker) step(now time.Time) time.Duration {
	w.delay = 0
	purpose := IfPresent
	if !w.registry.isEmpty() {
		purpose = ForWriting
	} else if w.active.Load() {
		purpose = ForReading
	}
	replica, err := w.attach(purpose)
	if err != nil {
		w.view.setNotReady(err)
		w.againIn(retryInterval)
	}
	if errors.Is(err, client.ErrJoining) {
		w.againIn(w.pollInterval(now))
	}
	membersChanged := w.membersChanged.Swap(false)
	if w.active.Load() {
		w.updateView(now, replica, err == nil, membersChanged)
	}
	w.repair(now)
	if replica != nil {
		if membersChanged || w.sweepAt.IsZero() {
			w.sweepAt = w.swept.Add(retryInterval)
		}
		if !now.Before(w.sweepAt) {
			w.swept, w.sweepAt = now, now.Add(w.sweep(replica))
		}
		w.againIn(w.sweepAt.Sub(now))
	}
	return w.delay
}

func (w *worker) againIn(d time.Duration) {
	if w.delay == 0 || d < w.delay {
		w.delay = d
	}
}

// pollInterval returns how soon to check again for a sync. A node that is still waiting
// long after its start and is cut off need not hurry.
func (w *worker) pollInterval(now time.Time) time.Duration {
	if now.Sub(w.started) > settleTime && !w.cfg.Cluster.Membership().InContact {
		return retryInterval
	}
	return syncPoll
}

// updateView loads a replica into the view once it has synced, and passes on the membership.
// Until a replica that replaces another has synced, the view keeps its old content. If opened
// is true, a nil replica means that the keyspace does not exist.
func (w *worker) updateView(now time.Time, replica *Replica, opened, membersChanged bool) {
	switch {
	case !opened, w.loaded && (replica == w.loadedFrom || replica == nil):
	case replica != nil && !replica.Synced():
		w.view.setNotReady(errNotSynced)
		w.againIn(w.pollInterval(now))
	default:
		w.view.load(replica, w.cfg.Cluster.Membership())
		w.loaded, w.loadedFrom, w.settled = true, replica, false
	}
	if w.loaded && (membersChanged || !w.settled) {
		if w.settled = w.view.setMembership(w.cfg.Cluster.Membership()); !w.settled {
			w.againIn(retryInterval)
		}
	}
}

// repair lets the registry publish its stale keys.
func (w *worker) repair(now time.Time) {
	if due := w.repaired.Add(retryInterval); now.Before(due) {
		if w.registry.hasStale() {
			w.againIn(due.Sub(now))
		}
		return
	}
	w.repaired = now
	if w.registry.repair() {
		w.againIn(retryInterval)
	}
}

// sweep deletes the keys of the nodes that have left or were reaped, and returns the time
// until the next sweep. To save work, only the live replica with the lowest name sweeps.
// Correctness does not depend on that: two nodes can delete the same key, and a node that
// is not gone after all publishes its keys again.
func (w *worker) sweep(replica *Replica) time.Duration {
	if holders := w.cfg.Cluster.Holders(); len(holders) > 0 && holders[0] != w.cfg.Self.Name {
		return sweepInterval
	}
	m := w.cfg.Cluster.Membership()
	isGone := make(map[string]bool, len(m.Members))
	for _, member := range m.Members {
		isGone[member.Name] = member.Status == client.MemberLeft && member.Name != w.cfg.Self.Name
	}
	next, ctx := sweepInterval, context.Background()
	for e, err := range replica.List(ctx, "", &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			break // the replica was closed or replaced
		}
		owner := ownerOf(e.Key)
		if _, decided := isGone[owner]; !decided {
			// A node that is cut off reaps all others in the end, and must keep their keys.
			settled := m.InContact && m.ContactFor >= settleTime
			if isGone[owner] = settled && w.cfg.Cluster.Forgotten(owner); m.InContact && !settled {
				next = settleTime
			}
		}
		if isGone[owner] {
			if _, err := replica.Delete(ctx, e.Key, nil); err != nil {
				w.cfg.Logger.Debug("failed to delete a service of a node that is gone; retrying later", "peer", owner, "err", err)
				return settleTime
			}
		}
	}
	return next
}
