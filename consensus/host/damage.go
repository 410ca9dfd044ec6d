package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// A damagedReplica identifies a replica whose files cannot be read. It has lost entries
// that it acknowledged, so it must not vote again. Its group first removes it by a
// membership change, and then adds it again as an empty replica.
type damagedReplica struct {
	Keyspace string `json:"keyspace"` // name of the keyspace or shared log
	ID       string `json:"id"`
	Group    string `json:"group,omitempty"` // empty if the server runs version 0.4 or earlier
}

// isSuperseded reports whether a recovery has replaced the replica's group with k's. The server
// keeps its replica ID, but its replica in the new group is intact.
func (d damagedReplica) isSuperseded(k *placement.Keyspace) bool {
	return d.Group != "" && d.Group != k.Group()
}

// planRemoval returns k with a change that removes the replica. It returns k unchanged
// if the replica is already removed, being removed, or superseded.
func (d damagedReplica) planRemoval(k placement.Keyspace) (placement.Keyspace, error) {
	is := func(r placement.Replica) bool { return r.ID == d.ID }
	member := slices.ContainsFunc(k.Members, is)
	added := k.Change != nil && slices.ContainsFunc(k.Change.Add, is)
	others := func(r placement.Replica) bool { return !r.Learner && !is(r) }
	switch {
	case k.Removed, !member && !added, d.isBeingRemoved(&k), d.isSuperseded(&k):
		return k, nil
	case !slices.ContainsFunc(k.Members, others):
		return k, fmt.Errorf("%w: no other server has a replica of %s from which to rebuild the damaged one", ErrConflict, k.Name)
	case k.Change != nil && !added:
		return k, ErrBusy
	}
	// Mark the change as an operator command. After such a command, the placement leader
	// waits for Policy.Settle before it adds a voter. That gives the damaged replica's
	// server time to add itself again.
	k.Change = &placement.Change{Why: "replica " + d.ID + " is damaged", Remove: []string{d.ID}, Command: true}
	return k, nil
}

// isBeingRemoved reports whether the change in progress in k removes the replica.
func (d damagedReplica) isBeingRemoved(k *placement.Keyspace) bool {
	return k.Change != nil && slices.Contains(k.Change.Remove, d.ID)
}

// removeDamaged records the removal of a damaged replica in the placement table. It
// runs on a server that has a replica of the table.
func (h *Host) removeDamaged(ctx context.Context, d damagedReplica) (Entry, error) {
	return h.updateEntry(ctx, d.Keyspace, func(_ *machine.View, old Entry, existed bool) (placement.Keyspace, error) {
		if !existed {
			return placement.Keyspace{}, fmt.Errorf("%w: keyspace %s", ErrNotFound, d.Keyspace)
		}
		return d.planRemoval(old.Keyspace)
	})
}

// quarantine marks a replica as damaged and starts replacing it. Its files stay
// untouched until the group has removed it. The caller must hold h.lifecycle.
func (h *Host) quarantine(name, group, store string, why error) {
	h.log.Error("replica is damaged: its group will remove it and then rebuild it from the other replicas", "keyspace", name, "group", group, "err", why)
	h.mu.Lock()
	h.stopped[group] = true
	h.damaged[group] = &problem.Error{Err: why, Problem: problem.Problem{
		Code:    problem.ReplicaDamaged,
		Subject: name,
		Cause:   fmt.Sprintf("the replica of %s does not vote, because its files on this server are damaged (%v)", name, why),
		Fix: "It is rebuilt automatically once the other voters form a quorum. If they are lost, run 'meshkv recover'. " +
			"If there are none, " + h.soleReplicaAdvice(),
	}}
	h.notifyChanged()
	h.mu.Unlock()
	h.work.Go(func() { h.replaceDamaged(name, group, store) })
}

// soleReplicaAdvice says what to do about a damaged replica that no other voter can rebuild.
func (h *Host) soleReplicaAdvice() string {
	return "keep a copy of " + h.cfg.Dir + ", run 'meshkv recover --force', which deletes the replica's data, and restore a backup"
}

// replaceDamaged asks the placement table to remove the damaged replica from its group,
// then deletes its files and adds this server to the group again.
func (h *Host) replaceDamaged(name, group, store string) {
	d := damagedReplica{Keyspace: name, ID: h.identity.server(h.cfg.Zone).Replica().ID, Group: group}
	var lastLogged time.Time
	for {
		ctx, cancel := context.WithTimeout(h.ctx, stepTimeout)
		e, err := changeEntry(ctx, h, callDamaged, d)
		cancel()
		switch {
		case errors.Is(err, ErrConflict):
			h.log.Error("damaged replica cannot be rebuilt", "keyspace", name, "fix", h.soleReplicaAdvice(), "err", err)
			return
		case err != nil:
			if time.Since(lastLogged) >= problemLogInterval {
				lastLogged = time.Now()
				h.log.Warn("damaged replica is still a member of its group and cannot be rebuilt until it is removed; will retry", "keyspace", name, "err", err)
			}
		case d.isSuperseded(&e.Keyspace):
			return // reconcile deletes the files
		case !d.isBeingRemoved(&e.Keyspace):
			if err = h.discardDamaged(group, store); err == nil {
				h.addAgain(name)
				return
			}
			h.log.Warn("failed to delete the damaged replica's files; will retry", "keyspace", name, "err", err)
		}
		if h.sleep(h.ctx, registerEvery) != nil {
			return
		}
	}
}

// addAgain makes this server a voter of the group again. If that fails,
// placement.Policy later adds this server or another one.
func (h *Host) addAgain(name string) {
	ctx, cancel := context.WithTimeout(h.ctx, stepTimeout)
	defer cancel()
	if _, err := h.AddVoter(ctx, name, h.cfg.Name); err != nil {
		h.log.Warn("failed to add this server back to the Raft group after deleting its damaged replica; a replacement will be chosen automatically", "keyspace", name, "err", err)
	}
}

func (h *Host) discardDamaged(group, store string) error {
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	if h.identity.storeGroup(store) == group { // otherwise reconcile has already deleted it
		if err := h.discard(store, group); err != nil {
			return err
		}
	}
	h.mu.Lock()
	delete(h.stopped, group)
	h.mu.Unlock()
	h.triggerReconcile()
	return nil
}

// reopen closes a replica and lets reconcileLoop open it again.
func (h *Host) reopen(group string) {
	h.halt(group)
	h.mu.Lock()
	delete(h.stopped, group)
	h.mu.Unlock()
	h.triggerReconcile()
}
