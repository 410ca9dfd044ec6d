package host

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/failpoint"
)

// A recovery is a request to restart a group that lost its quorum from one surviving
// replica. The survivor also persists it, so that it can resume after a crash.
type recovery struct {
	Entry Entry              `json:"entry"` // the placement entry before the recovery
	Next  placement.Keyspace `json:"next"`  // the entry after the recovery
	// Done is set once the local replica is the group's only member. The placement
	// table must not be updated before that.
	Done bool `json:"done,omitempty"`
}

// Recovered is the result of recovering a group.
type Recovered struct {
	Entry Entry  `json:"entry"`
	Index uint64 `json:"index"` // index of the survivor's last log entry; later entries are lost
	Term  uint64 `json:"term"`
}

// Recover is RecoverFrom with default options.
func (h *Host) Recover(ctx context.Context, name, survivor string) (Recovered, error) {
	return h.RecoverFrom(ctx, name, survivor, RecoverOptions{})
}

// RecoverFrom restarts the Raft group of one keyspace from the replica on the given
// server, after the group has lost its quorum permanently. Entries that only the other
// voters had are lost. If those voters return, the recovered group rejects them, and
// they delete their replicas. The options DryRun and Force are ignored.
//
// RecoverFrom fails with ErrConflict if the group has a quorum, or if the survivor has
// no replica. The system group must be recovered first; RecoverAll does that
// automatically.
func (h *Host) RecoverFrom(ctx context.Context, name, survivor string, o RecoverOptions) (Recovered, error) {
	s := h.takeCensus(ctx, o.Servers)
	e, ok := h.Entry(name)
	if !ok || e.Keyspace.Removed {
		return Recovered{}, fmt.Errorf("%w: strong keyspace %s", ErrNotFound, name)
	}
	name = h.logOf(name)
	if name != System {
		if system, ok := h.Entry(System); ok {
			if d := s.diagnose(&system.Keyspace); d.lostQuorum() && !d.uncertain() {
				return Recovered{}, fmt.Errorf("%w: the placement table has lost its quorum too, and must be recovered before any keyspace; run 'meshkv recover', which recovers everything in the right order", ErrNoQuorum)
			}
		}
		all, err := askTable[[]Entry](ctx, h, callEntries, nil)
		if err != nil {
			return Recovered{}, err
		}
		i := slices.IndexFunc(all, func(e Entry) bool { return e.Keyspace.Name == name })
		if i < 0 {
			return Recovered{}, fmt.Errorf("%w: strong keyspace %s", ErrNotFound, name)
		}
		e = all[i]
	}
	self, err := s.checkRecovery(&e.Keyspace, survivor)
	if err != nil {
		return Recovered{}, err
	}
	next := placement.Recover(e.Keyspace, self)
	if name == System {
		next.Epoch = nextSystemEpoch(e, self, false)
	}
	if next.Floor, err = h.recoveryFloor(e.Keyspace, o); err != nil {
		return Recovered{}, err
	}
	r, err := ask[Recovered](ctx, h, survivor, callRecover, recovery{Entry: e, Next: next})
	if err == nil {
		h.Learn(r.Entry)
	}
	return r, err
}

// checkRecovery returns the given server's replica of k, or an error if k's group may
// not be recovered from that replica.
func (s census) checkRecovery(k *placement.Keyspace, server string) (placement.Replica, error) {
	d := s.diagnose(k)
	i := slices.IndexFunc(d.survivors, func(v survivor) bool { return v.Server == server })
	switch {
	case !d.lostQuorum():
		return placement.Replica{}, fmt.Errorf("%w: the Raft group of %s has a leader or a majority (%d of %d voters answer), so there is nothing to recover",
			ErrConflict, k.Name, d.voters-len(d.missing), d.voters)
	case d.uncertain():
		return placement.Replica{}, fmt.Errorf("%w: %s", ErrConflict, silentAdvice(k.Name, d.silent))
	case i < 0:
		return placement.Replica{}, fmt.Errorf("%w: server %s is not running or has no replica of %s; run 'meshkv recover', which picks the best surviving replica", ErrConflict, server, k.Name)
	}
	return d.survivors[i].Replica, nil
}

// recoverLocal recovers a group from this server's replica, and records that in the
// placement table. It may be repeated if it was interrupted.
func (h *Host) recoverLocal(ctx context.Context, r recovery) (Recovered, error) {
	k := r.Entry.Keyspace
	store, next := storeOf(&k), r.Next.Group()
	self := h.identity.server(h.cfg.Zone).Replica()
	if len(r.Next.Initial) != 1 || r.Next.Initial[0].ID != self.ID {
		return Recovered{}, fmt.Errorf("%w: server %s has a different disk (data directory) than when it was a voter, so it has no data to recover from; run 'meshkv recover' to find a server that does", ErrConflict, h.cfg.Name)
	}
	if err := h.checkNotRecovered(r); err != nil {
		return Recovered{}, err
	}
	if next == k.Group() || r.Next.Gen != k.Gen {
		return Recovered{}, fmt.Errorf("%w: bug in the requesting server: malformed recovery request: it must keep the keyspace's generation and assign a new Raft group ID", ErrInvalid)
	}
	// The survivor may reach voters that the requesting server cannot.
	if _, err := h.takeCensus(ctx, nil).checkRecovery(&k, h.cfg.Name); err != nil {
		return Recovered{}, err
	}
	defer h.triggerReconcile()
	got, err := h.recoverStore(r, store, next)
	if err != nil {
		return Recovered{}, err
	}
	e, err := h.recordRecovery(ctx, r)
	return Recovered{Entry: e, Index: got.Last, Term: got.Term}, err
}

// checkNotRecovered returns an error if another recovery of the same group has already
// completed.
func (h *Host) checkNotRecovered(r recovery) error {
	if known, ok := h.Entry(r.Next.Name); ok && known.Keyspace.Gen == r.Next.Gen && known.Keyspace.Epoch >= r.Next.Epoch {
		return fmt.Errorf("%w: keyspace %s was recovered already", ErrConflict, r.Next.Name)
	}
	return nil
}

// recoverStore makes the local replica the only member of a new Raft group, whose ID is
// the argument next. It first records that the replica's files belong to the new group,
// so that the replica cannot rejoin the old group after a crash.
func (h *Host) recoverStore(r recovery, store, next string) (group.Recovered, error) {
	k := r.Entry.Keyspace
	h.lifecycle.Lock()
	defer h.lifecycle.Unlock()
	h.mu.Lock()
	closed := h.closed
	h.mu.Unlock()
	if closed { // the replicas may still be writing to their logs
		return group.Recovered{}, fmt.Errorf("%w: server %s is shutting down", ErrNotReady, h.cfg.Name)
	}
	if err := h.checkNotRecovered(r); err != nil { // a concurrent request held the lock first
		return group.Recovered{}, err
	}
	storedGroup := h.identity.storeGroup(store)
	if storedGroup != k.Group() && storedGroup != next {
		return group.Recovered{}, fmt.Errorf("%w: server %s has no replica of Raft group %s", ErrConflict, h.cfg.Name, k.Group())
	}
	for _, run := range h.runningOf(k.Name) {
		h.close(run)
	}
	log, err := h.engine.Group(store)
	if err != nil {
		return group.Recovered{}, err
	}
	if err := checkNotEmpty(log); err != nil {
		return group.Recovered{}, fmt.Errorf("%w: cannot recover keyspace %s from the replica on server %s: %w", ErrConflict, k.Name, h.cfg.Name, err)
	}
	r.Done = false
	if err := h.identity.recordRecovery(store, next, r); err != nil {
		return group.Recovered{}, err
	}
	failpoint.Hit("host.recovery.after-intent")
	return h.doRecovery(store, r)
}

// checkNotEmpty returns an error if log has neither an entry nor a term.
func checkNotEmpty(log logstore.Log) error {
	last, err := log.LastIndex()
	if err != nil || last > 0 {
		return err
	}
	term, err := log.GetUint64([]byte("CurrentTerm"))
	if err == nil && term == 0 {
		err = errors.New("its Raft log is empty")
	}
	return err
}

// doRecovery rewrites the Raft configuration so that the local replica is the only
// member. It is idempotent. The caller must hold h.lifecycle, and the replica must be
// closed.
func (h *Host) doRecovery(store string, r recovery) (group.Recovered, error) {
	k, next := r.Entry.Keyspace, r.Next.Group()
	self := h.identity.server(h.cfg.Zone).Replica()
	log, err := h.engine.Group(store)
	if err != nil {
		return group.Recovered{}, err
	}
	fsm := replica.NewRecovery(k.Epoch, r.Next.Epoch)
	if k.Shared {
		fsm = replica.NewLogRecovery(k.Epoch, r.Next.Epoch)
	}
	got, err := group.Recover(group.Config{
		ID: self.ID, Dir: h.groupDir(store), Log: log, FSM: fsm, Logger: h.log.With("group", next),
	}, group.Server{ID: self.ID, Addr: self.ID})
	if err != nil {
		return got, fmt.Errorf("recover keyspace %s: %w", k.Name, err)
	}
	h.log.Warn("group recovered; entries that only the lost voters had are gone", "keyspace", k.Name, "group", next, "index", got.Last, "term", got.Term)
	failpoint.Hit("host.recovery.before-done")
	r.Done = true
	return got, h.identity.recordRecovery(store, next, r)
}

// finishRecovery resumes a disaster recovery that was started on this server but is not
// in the placement table yet. It always returns an error, so that reconcileLoop keeps
// calling it until the table has recorded the recovery. The caller must hold h.lifecycle.
func (h *Host) finishRecovery(store string) error {
	r, ok := h.identity.get().Recoveries[store]
	if !ok {
		return fmt.Errorf("cannot open the replica of keyspace %s: its data seems to come from a disaster recovery, but neither this server nor the placement table has a record of that recovery", store)
	}
	if !r.Done {
		if _, err := h.doRecovery(store, r); err != nil {
			return err
		}
	}
	h.reportRecovery(store, r)
	return fmt.Errorf("this server has recovered Raft group %s, but the placement table has not recorded the recovery yet", r.Next.Group())
}

// reportRecovery calls recordRecovery in the background, unless a call for the store is
// already running. The caller must hold h.lifecycle.
func (h *Host) reportRecovery(store string, r recovery) {
	if h.reporting[store] {
		return
	}
	h.reporting[store] = true
	h.work.Go(func() {
		ctx, cancel := context.WithTimeout(h.ctx, stepTimeout)
		defer cancel()
		_, err := h.recordRecovery(ctx, r)
		h.lifecycle.Lock()
		defer h.lifecycle.Unlock()
		delete(h.reporting, store)
		if err != nil {
			h.log.Warn("failed to record a recovery in the placement table; will retry", "keyspace", r.Next.Name, "err", err)
		}
	})
}

// recordRecovery writes the entry of a recovered group to the placement table.
//
// If the system group itself was recovered, there is nowhere to write yet, so the entry
// is only cached on this server. Its revision is chosen to be above any that the old
// group can have written, and below any that the new group will write.
func (h *Host) recordRecovery(ctx context.Context, r recovery) (Entry, error) {
	if r.Next.Name == System {
		e := Entry{Revision: r.Next.Epoch * machine.RevisionsPerEpoch, Cluster: h.identity.get().Cluster, Keyspace: r.Next}
		h.Learn(e)
		return e, nil
	}
	return changeEntry(ctx, h, callRecovered, r)
}

// applyRecovery serves callRecovered: it writes the entry of a recovered group to the
// placement table.
func (h *Host) applyRecovery(ctx context.Context, r recovery) (Entry, error) {
	return h.updateEntry(ctx, r.Next.Name, func(_ *machine.View, old Entry, existed bool) (placement.Keyspace, error) {
		switch {
		case !existed || old.Keyspace.Removed || old.Keyspace.Gen != r.Next.Gen:
			return placement.Keyspace{}, fmt.Errorf("%w: strong keyspace %s", ErrNotFound, r.Next.Name)
		case old.Keyspace.Epoch == r.Next.Epoch && slices.Equal(old.Keyspace.Initial, r.Next.Initial):
			return old.Keyspace, nil // a retry of this request
		case old.Keyspace.Epoch+1 != r.Next.Epoch:
			return placement.Keyspace{}, fmt.Errorf("%w: keyspace %s was recovered by another server while this recovery was running", ErrConflict, r.Next.Name)
		}
		// The entry may have changed since the recovery was planned.
		k := placement.Recover(old.Keyspace, r.Next.Initial[0])
		k.Started = r.Next.Started // false if no replica survived and the group restarts with an empty log
		if r.Next.Floor.Value > k.Floor.Value {
			k.Floor = r.Next.Floor
		}
		return k, nil
	})
}
