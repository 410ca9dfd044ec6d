package services

import (
	"context"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
)

const (
	// sweepInterval is how often a node looks for the keys of nodes that are gone, in addition
	// to doing so after a member has failed or left.
	sweepInterval = 5 * time.Minute
	// relistInterval is how often the worker reads all members while some are unmonitored.
	relistInterval = 10 * time.Second
	// startTimeout is how long a starting node waits for its initial sync before it publishes
	// the records that can wait; see registry.canWait.
	startTimeout = 2 * time.Second
)

// A worker does the background work of a Catalog. Catalog.Run owns it. In a cluster that
// has no services, it never asks to be called again.
type worker struct {
	*Catalog

	loaded       bool // the view has loaded the replica loadedFrom, which may be nil
	loadedFrom   *Replica
	loadedSynced bool // the sources were synced at the time

	listed     bool      // the view has the member list
	listSynced bool      // the member list was synced at the latest step
	relistAt   time.Time // zero unless the list has unmonitored members

	replicaSynced bool // the replica had completed its initial sync at the latest step

	startEnds time.Time // zero once the start has finished

	repaired time.Time
	sweepAt  time.Time
	swept    time.Time

	delay time.Duration // the result of step
}

// step does the work that is due, and returns when it should be called again at the
// latest. Zero means only after a notification.
func (w *worker) step(now time.Time) time.Duration {
	w.delay = 0
	purpose, active := IfPresent, w.active.Load()
	if !w.registry.isEmpty() {
		purpose = ForWriting
	} else if active {
		purpose = ForReading
	}
	// Read the state first: it must not be newer than the replica or the members that it vouches for.
	members := w.cfg.Cluster.MemberList()
	replica, err := w.attach(purpose)
	if err != nil {
		w.view.setNotReady(err)
		w.againIn(retryInterval)
	}
	changed, departed := w.takeChangedMembers(), false
	if replica != nil || purpose != IfPresent {
		departed = w.updateMembers(now, members, changed)
	} else {
		w.listed = false
	}
	synced := replica != nil && replica.State() != knowledge.NotSynced
	if synced && !w.replicaSynced && w.registry.awaitsIndexes() {
		w.repaired = time.Time{}
	}
	w.replicaSynced = synced
	state := sourceState(members, replica)
	if w.starting(now, state) {
		state = knowledge.NotSynced // the first answer must have the node's own instances
	}
	w.repair(now)
	if active {
		w.updateView(state, replica, err == nil)
	}
	// An error of Open now needs an operator, and must not keep the node from being ready.
	if state == knowledge.Synced && active == w.active.Load() {
		w.everSynced.Store(true)
	}
	if replica != nil {
		if departed || w.sweepAt.IsZero() {
			w.sweepAt = w.swept.Add(retryInterval)
		}
		if !now.Before(w.sweepAt) {
			w.swept, w.sweepAt = now, now.Add(w.sweep(replica))
		}
		w.againIn(w.sweepAt.Sub(now))
	}
	return w.delay
}

// starting reports whether the node is still collecting its instances, to publish them in one op. It does
// so until the catalog's sources are synced and Offer has decided, or for startTimeout.
func (w *worker) starting(now time.Time, state knowledge.State) bool {
	if w.startEnds.IsZero() {
		return false
	}
	o := w.offered.Load()
	incomplete := state == knowledge.NotSynced || o != nil && !o.decided.Load()
	if incomplete && now.Before(w.startEnds) {
		w.againIn(w.startEnds.Sub(now))
		return true
	}
	w.registry.finishStart()
	w.startEnds = time.Time{}
	return false
}

func (w *worker) againIn(d time.Duration) {
	if w.delay == 0 || d < w.delay {
		w.delay = d
	}
}

// updateMembers passes the members that changed on to the view, and reports whether a member
// may have departed. It does so even before the first query, because a node that is cut off
// later must know which members had failed.
func (w *worker) updateMembers(now time.Time, state knowledge.State, changed []Member) (departed bool) {
	self := w.cfg.Self
	self.Address = w.cfg.Cluster.Address()
	m := membership{members: append(changed, self), partial: true, synced: state == knowledge.Synced}
	if !w.listed || m.synced && !w.listSynced || !w.relistAt.IsZero() && !now.Before(w.relistAt) {
		m.members, m.partial, w.relistAt = append(w.cfg.Cluster.Members(), self), false, time.Time{}
		if slices.ContainsFunc(m.members, func(m Member) bool { return m.Unmonitored }) {
			w.relistAt = now.Add(relistInterval)
		}
	}
	w.listed, w.listSynced = true, m.synced
	downChanged, pending := w.view.setMembership(now, m)
	if downChanged {
		wait.Notify(w.registry.unsaved)
	}
	if pending || !m.synced {
		w.againIn(retryInterval)
	}
	if !w.relistAt.IsZero() {
		w.againIn(w.relistAt.Sub(now))
	}
	return !m.partial || slices.ContainsFunc(changed, func(m Member) bool { return m.Status != client.MemberAlive })
}

// updateView loads a replica into the view once the catalog's sources are synced or cut off.
// Until a replica that replaces another has synced, the view keeps its old content. If opened
// is true, a nil replica means that the keyspace does not exist.
func (w *worker) updateView(state knowledge.State, replica *Replica, opened bool) {
	synced := state == knowledge.Synced
	switch {
	case !opened, w.loaded && replica == nil:
	case w.loaded && replica == w.loadedFrom && (w.loadedSynced || !synced):
	case state == knowledge.NotSynced:
		w.view.setNotReady(errNotSynced)
	default: // also when a view that was loaded from disk is first synced, because the watch may lag
		if replica != nil {
			w.registry.reconcile(replica)
		}
		w.view.load(replica)
		w.loaded, w.loadedFrom, w.loadedSynced = true, replica, synced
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
	isGone := make(map[string]bool)
	for _, member := range w.cfg.Cluster.Members() {
		isGone[member.Name] = member.Status == client.MemberLeft && member.Name != w.cfg.Self.Name
	}
	ctx := context.Background()
	for e, err := range replica.List(ctx, "", &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			break // the replica was closed or replaced
		}
		owner := ownerOf(e.Key)
		if _, decided := isGone[owner]; !decided {
			// A node that is cut off reaps all others in the end, and must keep their keys.
			isGone[owner] = w.listSynced && w.cfg.Cluster.Forgotten(owner)
		}
		if isGone[owner] {
			if _, err := replica.Delete(ctx, e.Key, nil); err != nil {
				w.cfg.Logger.Debug("failed to delete a service of a node that is gone; retrying later", "peer", owner, "err", err)
				return relistInterval
			}
		}
	}
	return sweepInterval
}
