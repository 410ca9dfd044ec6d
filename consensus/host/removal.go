package host

import (
	"context"
	"slices"
	"time"

	"github.com/meshkv/meshkv/consensus/placement"
)

const (
	// keepRemoved is how long a server keeps its data of a group from which it was
	// removed. It then confirms the removal once more, and deletes the data.
	keepRemoved = 10 * time.Minute
	// removedPollInterval is how often reconcileLoop checks whether keepRemoved has
	// elapsed.
	removedPollInterval = time.Minute
)

// removals tracks the confirmation of this server's removals from Raft groups. It is
// protected by Host.lifecycle.
//
// A placement entry alone never closes a replica or deletes its data, because the entry
// may be stale or come from a placement table that lost updates. Only the group's committed
// configuration is authoritative.
type removals struct {
	asking    map[string]bool   // by store name: a query to the group's leader is in flight
	confirmed map[string]uint64 // by store name: the revision of the entry for which the group confirmed the removal
}

// reconcileRemoval handles a placement entry that no longer lists this server, while the
// server still has the group's data. The group itself must confirm the removal twice.
// After the first confirmation, the replica is closed. After the second, keepRemoved
// later, the data is deleted.
//
// reconcileRemoval returns false if the group has not confirmed the removal yet; the
// replica must then keep running. The caller must hold h.lifecycle.
func (h *Host) reconcileRemoval(e Entry, store string) (removed bool, err error) {
	since, known := h.identity.get().Ended[store]
	kept := time.Since(since)
	// A confirmation for an older entry does not count, because the server may have
	// been added again since.
	if h.removals.confirmed[store] != e.Revision {
		if !known || kept >= keepRemoved || kept < 0 { // negative if the clock was set back
			h.confirmRemoval(e, store)
		}
		return known, nil
	}
	delete(h.removals.confirmed, store)
	if err := h.identity.recordEntry(e); err != nil {
		return true, err
	}
	if known {
		return true, h.discard(store, e.Keyspace.Group())
	}
	for _, r := range h.runningOf(e.Keyspace.Name) {
		if err := h.leaveGroup(r); err != nil {
			return true, err
		}
	}
	return true, h.identity.markRemoved(store, time.Now())
}

// confirmRemoval asks the group's leader, in the background, whether this server is
// still a member. The leader confirms its leadership before it answers. If the server
// was removed, confirmRemoval records that and triggers reconciliation. The caller must
// hold h.lifecycle.
func (h *Host) confirmRemoval(e Entry, store string) {
	if h.removals.asking[store] {
		return
	}
	h.removals.asking[store] = true
	h.work.Go(func() {
		ctx, cancel := context.WithTimeout(h.ctx, stepTimeout)
		defer cancel()
		o, err := h.fetchObservation(ctx, e)
		self := h.identity.server(h.cfg.Zone).Replica().ID
		removed := err == nil && !slices.ContainsFunc(o.Members, func(m placement.Member) bool { return m.ID == self })
		h.lifecycle.Lock()
		delete(h.removals.asking, store)
		if removed {
			h.removals.confirmed[store] = e.Revision
		}
		h.lifecycle.Unlock()
		if removed {
			h.triggerReconcile()
			return
		}
		if err == nil {
			h.log.Warn("keeping a replica until its Raft group confirms that it was removed: the placement table does not list this server, but the Raft group does", "group", e.Keyspace.Group())
		}
		time.AfterFunc(reconcileRetryInterval, h.triggerReconcile)
	})
}
