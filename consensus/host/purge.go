package host

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/replica"
)

// catchUpTimeout limits how long Purge waits for a replica to catch up.
const catchUpTimeout = 5 * time.Second

// Purge removes from this server's Raft logs and snapshots what the named keyspace has discarded
// before the call: its compacted history, and its removed generations. It fails if a replica is
// behind or not running. The error matches errors.ErrUnsupported if all was done that the log store
// allows.
func (h *Host) Purge(ctx context.Context, name string) error {
	groups, err := h.catchUp(ctx, name)
	if err != nil {
		return err
	}
	for _, g := range groups {
		if err := g.Purge(ctx); err != nil {
			return err
		}
	}
	journal, ok := h.engine.(interface{ Purge(context.Context) error })
	if !ok {
		return fmt.Errorf("%w: the log store boltdb keeps deleted Raft entries in the free pages of its files", errors.ErrUnsupported)
	}
	return journal.Purge(ctx)
}

// catchUp returns the local groups that may have stored the named keyspace, once they are current.
// They include all shared logs, because nothing records which one an earlier generation used.
func (h *Host) catchUp(ctx context.Context, name string) (groups []*group.Group, err error) {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	h.AwaitOpen(ctx, name)
	if r, ok := h.Replica(name); ok {
		if _, err := r.Read(ctx); err != nil {
			return nil, fmt.Errorf("the Raft replica has not caught up: %w", err)
		}
	}
	stores := h.identity.get().Stores
	for _, store := range slices.Sorted(maps.Keys(stores)) {
		ofName := strings.HasPrefix(store, name+"#")
		if !ofName && !strings.HasPrefix(store, logPrefix) {
			continue
		}
		h.mu.Lock()
		run := h.running[stores[store]]
		h.mu.Unlock()
		if run == nil || ofName && h.isRemoved(store) {
			return nil, fmt.Errorf("the server has yet to open or delete its replica of Raft group %s; it keeps a replica for %v after its removal from the group", stores[store], keepRemoved)
		}
		if err := run.raft().AwaitApplied(ctx); err != nil {
			return nil, fmt.Errorf("the replica of Raft group %s has not caught up: %w", run.group, err)
		}
		undeleted := func(id string) bool { return strings.HasPrefix(id, name+"#") && h.isRemoved(id) }
		if run.shared != nil && slices.ContainsFunc(run.shared.Keyspaces(), undeleted) {
			return nil, fmt.Errorf("the Raft group %s has yet to delete the removed keyspace", run.group)
		}
		groups = append(groups, run.raft())
	}
	return groups, nil
}

// reportDeleted passes a keyspace that its shared log has deleted to Config.Removed.
func (h *Host) reportDeleted(id string, last *machine.View) {
	if h.cfg.Removed != nil {
		h.cfg.Removed(id, func() (*machine.View, machine.Revision, error) { return last, last.Status().Revision, nil })
	}
}

// discardRemoved is like discard, but first passes a removed keyspace to Config.Removed.
func (h *Host) discardRemoved(store, groupID string) error {
	if h.cfg.Removed != nil && h.isRemoved(store) {
		h.cfg.Removed(store, func() (*machine.View, machine.Revision, error) {
			log, err := h.engine.Group(store)
			if err != nil {
				return nil, 0, err
			}
			// Close must not interrupt this, because the files are deleted next.
			return replica.ReadStored(context.WithoutCancel(h.ctx), group.Config{Dir: h.groupDir(store), Log: log, Logger: h.log}, epochOf(groupID))
		})
	}
	return h.discard(store, groupID)
}
