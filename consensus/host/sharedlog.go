package host

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
)

const (
	// logPrefix starts the name of each shared log, a Raft group that several keyspaces
	// use. It is followed by the initial voter count and a sequence number, as in
	// "_log-3-1".
	logPrefix = "_log-"
	// logKeyspaces is the maximum number of keyspaces that share one Raft group.
	// Further keyspaces go to a new group, which may have another leader.
	logKeyspaces = 64
)

// logOf returns the name of the placement entry that describes a keyspace's Raft group.
// That is the keyspace's own name, unless it shares a group with other keyspaces.
func (h *Host) logOf(name string) string {
	if e, ok := h.Entry(name); ok && e.Keyspace.Log != "" {
		return e.Keyspace.Log
	}
	return name
}

// learnAndMerge passes e to Learn, and returns the newest known entry of e's keyspace.
// If the keyspace shares a Raft group, the result includes that group's members.
func (h *Host) learnAndMerge(e Entry) Entry {
	h.Learn(e)
	known, _ := h.Entry(e.Keyspace.Name)
	return known
}

// keyspacesInLog returns the sorted names of the other keyspaces that share k's Raft
// group. If k describes a shared group itself, it returns all keyspaces in that group.
func (h *Host) keyspacesInLog(k *placement.Keyspace) (names []string) {
	log := k.Log
	if k.Shared {
		log = k.Name
	}
	if log == "" {
		return nil
	}
	for _, e := range h.sortedEntries() {
		if other := &e.Keyspace; other.Log == log && !other.Removed && other.Name != k.Name {
			names = append(names, other.Name)
		}
	}
	return names
}

// logFor chooses the shared Raft group (shared log) for a new keyspace. The group must
// have the requested voter count, free capacity and a live majority; logFor creates one
// if necessary. It returns "" if the keyspace already exists or asks for a group of its
// own.
func (h *Host) logFor(ctx context.Context, s Spec) (string, error) {
	if s.OwnLog {
		return "", nil
	}
	_, v, err := h.readTable(ctx)
	if err != nil {
		return "", err
	}
	all, err := h.entriesOf(v)
	if err != nil {
		return "", err
	}
	exists := false
	in := make(map[string]int)
	logs := make(map[string]Entry)
	for _, e := range all {
		k := &e.Keyspace
		if k.Shared {
			logs[k.Name] = e
			h.Learn(e) // cache the shared group's entry, whose members are later copied to the keyspace's entry
		}
		if k.Log != "" && !k.Removed {
			in[k.Log]++
		}
		exists = exists || k.Name == s.Name && !k.Removed
	}
	if exists {
		return "", nil
	}
	servers, err := h.candidates(v)
	if err != nil {
		return "", err
	}
	// A log's name contains its initial voter count, but SetVoters may have changed the
	// count since, so do not rely on the name.
	for _, e := range all {
		if k := &e.Keyspace; k.Shared && k.Voters == s.Voters && in[k.Name] < logKeyspaces && hasMajority(k, servers) {
			return k.Name, nil
		}
	}
	for n := 1; ; n++ {
		name := logPrefix + strconv.Itoa(s.Voters) + "-" + strconv.Itoa(n)
		if _, taken := logs[name]; !taken {
			return name, h.createLog(ctx, name, s.Voters)
		}
	}
}

// hasMajority reports whether servers includes a majority of k's voters, with matching
// disk IDs.
func hasMajority(k *placement.Keyspace, servers []placement.Server) bool {
	voters, there := 0, 0
	for _, m := range k.Members {
		if m.Learner {
			continue
		}
		voters++
		if slices.ContainsFunc(servers, func(s placement.Server) bool { return s.Replica().ID == m.ID }) {
			there++
		}
	}
	return 2*there > voters
}

// createLog creates a shared log and waits until it has a leader.
func (h *Host) createLog(ctx context.Context, name string, voters int) error {
	e, err := h.updateEntry(ctx, name, func(v *machine.View, old Entry, existed bool) (placement.Keyspace, error) {
		if existed { // a concurrent request created it
			return old.Keyspace, nil
		}
		// If this server has cached an entry that the placement table lacks, a disaster
		// recovery must have dropped it, because shared Raft groups are never removed.
		// Restore it from the cache.
		if known, ok := h.Entry(name); ok {
			return known.Keyspace, nil
		}
		servers, err := h.candidates(v)
		if err != nil {
			return placement.Keyspace{}, err
		}
		return place(placement.Keyspace{Name: name, Gen: 1, Voters: voters, Shared: true}, servers)
	})
	if err != nil {
		return err
	}
	return h.awaitLeader(ctx, e)
}

// closeStaleTenants closes obsolete replicas with k's name in the shared Raft groups on
// this server. A replica is obsolete if its keyspace was removed, whether or not the
// name has been reused since. The caller must hold h.lifecycle.
func (h *Host) closeStaleTenants(k *placement.Keyspace) error {
	h.mu.Lock()
	all := slices.Collect(maps.Values(h.running))
	h.mu.Unlock()
	for _, run := range all {
		one, ok := run.keyspaces[k.Name]
		if !ok || one.id == k.ID() && !k.Removed {
			continue
		}
		h.mu.Lock()
		delete(h.serving, placement.InLog(run.group, one.id))
		delete(run.keyspaces, k.Name)
		h.notifyChanged()
		h.mu.Unlock()
		if err := one.replica.Close(h.ctx); err != nil {
			return err
		}
		run.shared.Tidy()
		h.log.Info("replica ended", "keyspace", k.Name, "log", run.group)
	}
	return nil
}

// reconcileShared opens the replica of a keyspace that shares a Raft group with others,
// if this server is a member of that group. The caller must hold h.lifecycle.
func (h *Host) reconcileShared(e Entry) error {
	k := &e.Keyspace
	for _, r := range h.runningOf(k.Name) { // an earlier keyspace of this name had a Raft group of its own
		if err := h.leaveGroup(r); err != nil {
			return err
		}
	}
	if err := h.discardOlder(k); err != nil {
		return err
	}
	h.mu.Lock()
	run := h.running[k.LogGroup]
	h.mu.Unlock()
	if run == nil || run.shared == nil {
		return nil // opening the log triggers another pass
	}
	if err := h.identity.recordEntry(e); err != nil {
		return err
	}
	if k.Removed {
		run.shared.Tidy() // deletes the keyspace from the shared log, even if this server never opened it
		return nil
	}
	if _, ok := run.keyspaces[k.Name]; ok {
		return nil
	}
	r, err := run.shared.Open(k.ID(), replica.Config{
		Name: k.Group(), Epoch: k.Epoch - k.LogEpoch, Floor: h.floorOf(k), Quota: k.Quota, HistoryRoom: h.historyLimit,
		HistoryRetention: h.cfg.HistoryRetention, Now: h.cfg.Now, Logger: h.log.With("keyspace", k.Name),
	})
	if err != nil {
		return err
	}
	h.mu.Lock()
	run.keyspaces[k.Name], h.serving[k.Group()] = tenant{k.ID(), r}, r
	h.notifyChanged()
	h.mu.Unlock()
	if k.Gen > 1 {
		run.shared.Tidy() // delete the earlier keyspace of this name, even if this server never opened it
	}
	h.log.Info("replica opened", "keyspace", k.Name, "log", run.group)
	return nil
}

// isRemoved reports whether the keyspace with the given ID has been removed or
// superseded, as far as this server knows.
func (h *Host) isRemoved(id string) bool {
	name, gen, _ := strings.Cut(id, "#")
	n, err := strconv.ParseUint(gen, 10, 64)
	h.mu.Lock()
	k := h.entries[name].Keyspace
	h.mu.Unlock()
	return err == nil && (k.Gen > n || k.Gen == n && k.Removed)
}

// checkExists asks the placement table whether the keyspace with the given ID exists, and
// returns an error unless it does.
func (h *Host) checkExists(ctx context.Context, id string) error {
	all, err := askTable[[]Entry](ctx, h, callEntries, nil)
	if err == nil && !slices.ContainsFunc(all, func(e Entry) bool { return e.Keyspace.ID() == id && !e.Keyspace.Removed }) {
		err = fmt.Errorf("%w: keyspace %s", ErrNotFound, id)
	}
	return err
}

// openShared starts this server's member of a shared log.
func (h *Host) openShared(k *placement.Keyspace, gc group.Config) (*replica.Log, error) {
	name := k.Group()
	return replica.OpenLog(replica.LogConfig{
		Group: gc, Name: name, Epoch: k.Epoch, Node: h.cfg.Name, Calls: h.client, Logger: gc.Logger, Ended: h.isRemoved, Exists: h.checkExists,
		Deleted: h.reportDeleted, Halted: func(err error) { h.onHalted(name, err) },
	})
}
