package host

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/storage"
)

// A localGroup is this server's running member of a Raft group. Only the goroutine that
// holds Host.lifecycle modifies it.
type localGroup struct {
	keyspace string // name of the keyspace, or of the shared log if several keyspaces share the group
	group    string
	store    string
	replica  *replica.Replica // nil if the group is a shared log
	// These fields are set only if several keyspaces share the group. The field shared
	// is the group's log, and keyspaces holds each keyspace's replica, by name.
	shared    *replica.Log
	keyspaces map[string]tenant

	term   uint64      // the Raft term when the member was opened
	leader leaderState // protected by Host.mu
}

// A tenant is the replica of a keyspace that shares its Raft group with other
// keyspaces. Its id is the result of placement.Keyspace.ID.
type tenant struct {
	id      string
	replica *replica.Replica
}

func (r *localGroup) raft() *group.Group {
	if r.shared != nil {
		return r.shared.Group()
	}
	return r.replica.Group()
}

// close closes the keyspace replicas and then the Raft group.
func (r *localGroup) close(ctx context.Context) error {
	if r.shared == nil {
		return r.replica.Close(ctx)
	}
	var errs []error
	for _, one := range r.keyspaces {
		errs = append(errs, one.replica.Close(ctx))
	}
	return errors.Join(append(errs, r.shared.Close(ctx))...)
}

// reconcileLoop opens, closes and deletes local replicas to match the placement entries.
// It runs a pass whenever an entry changes, and retries after errors.
func (h *Host) reconcileLoop() {
	retry := time.NewTicker(reconcileRetryInterval)
	defer retry.Stop()
	due := time.NewTicker(removedPollInterval)
	defer due.Stop()
	for failed := false; ; h.setFailed(failed) {
		select {
		case <-h.kick:
		case <-due.C:
		case <-retry.C:
			if !failed {
				continue
			}
		case <-h.ctx.Done():
			return
		}
		failed = false
		for _, e := range h.sortedEntries() {
			if h.ctx.Err() != nil {
				return
			}
			if err := h.reconcile(e); err != nil {
				if errors.Is(err, storage.ErrFailed) || errors.Is(err, storage.ErrDamaged) {
					h.fail(h.withRepairAdvice(err))
					return
				}
				failed = true
				h.log.Warn("failed to open, close or delete a local replica of a strong keyspace; will retry", "keyspace", e.Keyspace.Name, "err", err)
			}
		}
	}
}

func (h *Host) setFailed(failed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failed != failed {
		h.failed = failed
		h.notifyChanged()
	}
}

func (h *Host) sortedEntries() []Entry {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.SortedFunc(maps.Values(h.entries), func(a, b Entry) int { return strings.Compare(a.Keyspace.Name, b.Keyspace.Name) })
}

// reconcile opens, closes or deletes this server's replica of one keyspace or shared
// Raft group, as its placement entry e requires.
func (h *Host) reconcile(e Entry) error {
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	h.mu.Lock()
	skip := h.closed || h.entries[e.Keyspace.Name].After(e) // the next pass handles the newer entry
	h.mu.Unlock()
	if skip {
		return nil
	}
	k := &e.Keyspace
	if k.Name == System {
		if err := h.persistSystemEntry(e); err != nil {
			return err
		}
	}
	if err := h.persistLastRestore(k); err != nil {
		return err
	}
	if err := h.closeStaleTenants(k); err != nil {
		return err
	}
	if k.Log != "" {
		return h.reconcileShared(e)
	}
	current, store := k.Group(), storeOf(k)
	duty := k.Duty(h.identity.server(h.cfg.Zone))
	storedGroup := h.identity.storeGroup(store)
	// If two sides of a partition have healed, the entries of one replace later epochs of the other.
	_, recovers := h.identity.get().Recoveries[store]
	superseded := h.healer != nil && !recovers && !machine.SameEpoch(e.Revision, h.identity.get().Entries[k.Name].Revision)
	if epochOf(storedGroup) > k.Epoch && !k.Removed && !superseded { // this server has recovered the group, but the placement table has not recorded that yet
		return h.finishRecovery(store)
	}
	if err := h.identity.clearRecovery(store); err != nil {
		return err
	}
	if duty == placement.Absent && !k.Removed && storedGroup == current {
		if removed, err := h.reconcileRemoval(e, store); removed || err != nil {
			return err
		}
		duty = placement.Join // keep running until the group itself confirms the removal
	} else if storedGroup != "" || duty != placement.Absent {
		if err := h.identity.recordEntry(e); err != nil {
			return err
		}
	}
	for _, r := range h.runningOf(k.Name) {
		if r.group != current || duty == placement.Absent {
			if err := h.leaveGroup(r); err != nil {
				return err
			}
		}
	}
	if storedGroup != "" && (storedGroup != current || duty == placement.Absent) { // leftover data of a group that no longer runs here
		if err := h.discardRemoved(store, storedGroup); err != nil {
			return err
		}
	}
	// A replica that was removed and added again keeps its data, because the group may
	// have relied on that data before this server learned of the removal.
	if err := h.identity.clearRemoved(store); err != nil {
		return err
	}
	if err := h.discardOlder(k); err != nil {
		return err
	}
	if duty == placement.Absent || h.isOpenOrStopped(current) {
		return nil
	}
	return h.open(e, duty)
}

// discardOlder deletes the data of earlier keyspaces with k's name (earlier
// generations), which were removed while this server was down.
func (h *Host) discardOlder(k *placement.Keyspace) error {
	for store, group := range h.identity.get().Stores {
		name, gen, _ := strings.Cut(store, "#")
		if n, err := strconv.ParseUint(gen, 10, 64); name != k.Name || err != nil || n >= k.Gen {
			continue
		}
		if err := h.discardRemoved(store, group); err != nil {
			return err
		}
	}
	return nil
}

// reconcileRetryInterval is how long to wait before retrying a failed reconciliation.
const reconcileRetryInterval = 2 * time.Second

// storeOf returns the name under which k's Raft log and snapshots (its store) are kept
// on disk. Unlike the group ID, this name does not change in a disaster recovery, so
// the recovered group keeps the surviving replica's files.
func storeOf(k *placement.Keyspace) string { return k.ID() }

// epochOf returns the epoch in a group ID, a number that increases with each recovery.
// It returns 0 if the ID has none.
func epochOf(group string) uint64 {
	_, epoch, _ := strings.Cut(group[strings.LastIndexByte(group, '#')+1:], ".")
	epoch, _, _ = strings.Cut(epoch, "-")
	n, _ := strconv.ParseUint(epoch, 10, 64)
	return n
}

func (h *Host) runningOf(name string) (all []*localGroup) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.running {
		if r.keyspace == name {
			all = append(all, r)
		}
	}
	return all
}

func (h *Host) isOpenOrStopped(group string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.running[group] != nil || h.stopped[group]
}

// open starts the local replica of e's group. It bootstraps the group only if duty is
// placement.Begin and this server has never left that group.
func (h *Host) open(e Entry, duty placement.Duty) error {
	name, store := e.Keyspace.Group(), storeOf(&e.Keyspace)
	// Create the log before recording it in the identity file. If a recorded log is
	// later missing, it must have been lost.
	log, err := h.engine.Group(store)
	if err != nil {
		return fmt.Errorf("open the log of Raft group %s: %w", name, err)
	}
	if err := h.identity.setStoreGroup(store, name); err != nil {
		return err
	}
	// This call writes to disk only if an earlier version of meshkv created the
	// replica. A failure is not fatal, so that the replica can be opened even on a full
	// disk.
	if err := h.identity.requireLog(store, true); err != nil {
		h.log.Warn("failed to record in server.json that a replica has a Raft log; will retry at the next start", "group", name, "err", err)
	}
	failpoint.Hit("host.replica.before-open")
	id := h.identity.server(h.cfg.Zone).Replica().ID
	member, err := h.rafts.Member(name, id)
	if err != nil {
		return fmt.Errorf("open the network transport of Raft group %s: %w", name, err)
	}
	line, err := h.beats.Line(name)
	if err != nil {
		return fmt.Errorf("set up heartbeats for Raft group %s: %w", name, errors.Join(err, member.Close()))
	}
	gc := group.Config{
		ID: id, Dir: h.groupDir(store), Log: log, Transport: member, Heartbeats: line, Logger: h.log.With("group", name),
		SnapshotThreshold: snapshotThreshold, TrailingLogs: trailingLogs,
		Failed: h.fail, Reopen: func() { h.work.Go(func() { h.reopen(name) }) },
		LostCommits: func() {
			h.work.Go(func() { h.log.Error(h.lostCommits.add(e.Keyspace.Name, h.sortedEntries(), h.now()).Cause) })
		},
	}
	if duty == placement.Begin && !h.identity.hasLeft(name) {
		for _, r := range e.Keyspace.Initial {
			gc.Bootstrap = append(gc.Bootstrap, group.Server{ID: r.ID, Addr: r.ID})
		}
	}
	run := &localGroup{keyspace: e.Keyspace.Name, group: name, store: store, keyspaces: make(map[string]tenant)}
	if e.Keyspace.Shared {
		run.shared, err = h.openShared(&e.Keyspace, gc)
	} else {
		run.replica, err = replica.Open(replica.Config{
			Group: gc, Name: name, Node: h.cfg.Name, Calls: h.client, Quota: e.Keyspace.Quota, Logger: gc.Logger,
			Epoch: e.Keyspace.Epoch, Floor: h.floorOf(&e.Keyspace), HistoryRoom: h.historyLimit, HistoryRetention: h.cfg.HistoryRetention,
			Now: h.cfg.Now, Halted: func(err error) { h.onHalted(name, err) },
		})
	}
	if errors.Is(err, storage.ErrDamaged) {
		h.quarantine(e.Keyspace.Name, name, store, err)
		return nil
	}
	if err != nil {
		return err
	}
	run.term = run.raft().Term()
	h.mu.Lock()
	closed := h.closed
	if !closed {
		h.running[name] = run
		if run.replica != nil {
			h.serving[name] = run.replica
		}
		h.notifyChanged()
	}
	h.mu.Unlock()
	if closed {
		return run.close(h.ctx)
	}
	if run.shared != nil {
		h.triggerReconcile() // so that the keyspaces that share this Raft group are opened
	}
	h.log.Info("replica opened", "keyspace", e.Keyspace.Name, "group", name, "duty", duty)
	return nil
}

const (
	// snapshotThreshold and trailingLogs count Raft entries. Each entry is a batch of
	// up to 256 KiB of commands.
	snapshotThreshold = 4096
	trailingLogs      = 2048
)

// leaveGroup closes a replica that this server no longer needs, and records that the
// server has left its group.
func (h *Host) leaveGroup(r *localGroup) error {
	// Record this first, so that the group is never bootstrapped again even if a later
	// step fails.
	if err := h.identity.markLeft(r.group); err != nil {
		return err
	}
	h.close(r)
	h.log.Info("replica ended", "keyspace", r.keyspace, "group", r.group)
	return nil
}

func (h *Host) close(r *localGroup) {
	h.unregister(r)
	ctx, cancel := context.WithTimeout(h.ctx, closeTimeout)
	defer cancel()
	if err := r.close(ctx); err != nil {
		h.log.Warn("failed to close a replica cleanly", "group", r.group, "err", err)
	}
}

// onHalted is the callback of a replica that cannot continue. The replica calls it
// while applying commands, so it is closed in another goroutine.
func (h *Host) onHalted(group string, err error) {
	h.log.Error("replica stopped", "group", group, "err", err)
	h.work.Go(func() { h.halt(group) })
}

// halt closes a replica that cannot continue, and marks it so that reconcile does not
// reopen it.
func (h *Host) halt(group string) {
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	h.mu.Lock()
	r := h.running[group]
	h.stopped[group] = true
	h.notifyChanged()
	h.mu.Unlock()
	if r != nil {
		h.close(r)
	}
}

// discard deletes the Raft log and snapshots of a group. Its replica must not be
// running.
func (h *Host) discard(store, group string) error {
	if err := h.identity.markLeft(group); err != nil {
		return err
	}
	if err := h.identity.requireLog(store, false); err != nil {
		return err
	}
	failpoint.Hit("host.discard.before-log")
	if err := h.engine.Remove(store); err != nil {
		return fmt.Errorf("remove the log of Raft group %s: %w", group, err)
	}
	failpoint.Hit("host.discard.before-snapshots")
	if err := os.RemoveAll(h.groupDir(store)); err != nil {
		return fmt.Errorf("remove the snapshots of Raft group %s: %w", group, err)
	}
	failpoint.Hit("host.discard.after-snapshots")
	h.log.Info("data of a replica deleted", "group", group)
	h.mu.Lock()
	delete(h.damaged, group)
	h.mu.Unlock()
	return h.identity.setStoreGroup(store, "")
}

func (h *Host) unregister(r *localGroup) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopServing(r)
	delete(h.running, r.group)
	h.notifyChanged()
}

// stopServing stops routing calls to the replicas of a group. The caller must hold
// h.mu.
func (h *Host) stopServing(r *localGroup) {
	delete(h.serving, r.group)
	for _, one := range r.keyspaces {
		delete(h.serving, placement.InLog(r.group, one.id))
	}
}

// closeReplicas closes all replicas concurrently, because each may wait for a
// leadership transfer.
func (h *Host) closeReplicas(ctx context.Context) error {
	h.mu.Lock()
	all := slices.Collect(maps.Values(h.running))
	h.running, h.serving = make(map[string]*localGroup), make(map[string]*replica.Replica)
	h.notifyChanged()
	h.mu.Unlock()
	var wg sync.WaitGroup
	errs := make([]error, len(all))
	for i, r := range all {
		wg.Go(func() {
			if err := r.close(ctx); err != nil {
				errs[i] = fmt.Errorf("close the replica of Raft group %s: %w", r.group, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
