package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// An inventory is a server's description of the Raft state on its disk. Disaster
// recovery collects one from each server; see census.
type inventory struct {
	ID       string                  `json:"id"`       // the server's replica ID
	Entries  []Entry                 `json:"entries"`  // the placement entries that the server knows
	Replicas map[string]replicaState `json:"replicas"` // by keyspace name and generation; empty and damaged replicas are omitted
	Now      time.Time               `json:"now"`      // the server's wall clock

	// The next fields are set only with Config.Fleet; see healing.RollCall.
	Heals  bool          `json:"heals,omitempty"`
	Leases time.Duration `json:"leases,omitempty"`

	skew   time.Duration // absolute difference between Now and this server's clock
	old    bool          // the server's version is too old to send an inventory, so only ID is known
	silent bool          // membership considers the server alive, but it did not answer
}

// A replicaState describes the Raft state on a server's disk.
type replicaState struct {
	Group     string         `json:"group"`
	Last      group.Position `json:"last"`
	HasLeader bool           `json:"has_leader,omitempty"`
	Voters    []string       `json:"voters,omitempty"` // replica IDs in its Raft configuration, if it is running
}

// inventory describes this server's Raft state for disaster recovery. It reads the Raft
// logs on disk.
func (h *Host) inventory() (inventory, error) {
	h.lifecycle.Lock() // keeps replicas from being deleted while their logs are read
	defer h.lifecycle.Unlock()
	inv := inventory{ID: h.identity.server(h.cfg.Zone).Replica().ID, Entries: h.sortedEntries(), Replicas: make(map[string]replicaState)}
	for store, name := range h.identity.get().Stores {
		h.mu.Lock()
		run, stopped, closed := h.running[name], h.stopped[name], h.closed
		h.mu.Unlock()
		if closed {
			return inventory{}, errClosed
		}
		if stopped {
			continue
		}
		log, err := h.engine.Group(store)
		if err != nil {
			return inventory{}, err
		}
		state := replicaState{Group: name}
		if state.Last, err = group.LastPosition(h.groupDir(store), log); err != nil {
			return inventory{}, fmt.Errorf("read the Raft log of group %s: %w", name, err)
		}
		if run != nil {
			st, _ := run.raft().Status() // empty if the replica is closing
			state.HasLeader = st.Leader.ID != ""
			for _, v := range st.Voters { // Raft counts a voter even before its promotion is committed
				state.Voters = append(state.Voters, v.ID)
			}
		}
		if state.Last.Index > 0 {
			inv.Replicas[store] = state
		}
	}
	inv.Now = h.now()
	if h.healer != nil {
		inv.Heals, inv.Leases = true, h.healer.longestLease()
	}
	return inv, nil
}

// A census holds the inventories of the live servers, keyed by name. Disaster recovery
// uses it to find the groups that have lost their quorum, and the best surviving
// replica of each. Taking a census needs no quorum.
//
// Unlike the routine health check ([survey]), a census reads the Raft state on disk. It
// therefore also covers replicas that are not running, and it waits longer for each
// server.
type census map[string]inventory

// staleLeaderTimeout is how long a replica may still report a leader after its group has lost the quorum.
const staleLeaderTimeout = 3 * time.Second

// takeCensus collects the inventories of the given servers, and of all servers that
// hold a replica.
//
// A group may report a leader although a majority of its voters is missing, if those
// voters failed a moment ago. In that case takeCensus waits for staleLeaderTimeout, so
// that the survivors notice the failure, and collects the inventories again.
func (h *Host) takeCensus(ctx context.Context, servers []string) census {
	s := h.collectInventories(ctx, servers)
	suspect := slices.ContainsFunc(h.sortedEntries(), func(e Entry) bool {
		d := s.diagnose(&e.Keyspace)
		return d.hasLeader && d.lacksMajority()
	})
	if !suspect || h.sleep(ctx, staleLeaderTimeout) != nil {
		return s
	}
	return h.collectInventories(ctx, servers)
}

// collectInventories fetches the inventories of the given servers, and of all servers
// that hold a replica. The placement entries in each inventory are passed to Learn. If
// those entries name further servers, these servers are asked too.
func (h *Host) collectInventories(ctx context.Context, servers []string) census {
	all := make(census)
	asked := make(map[string]bool)
	for {
		ids := map[string][]string{h.cfg.Name: nil} // replica IDs by server
		for _, name := range servers {
			ids[name] = nil
		}
		for _, e := range h.sortedEntries() {
			for _, m := range e.Keyspace.Members {
				if !e.Keyspace.Removed && !slices.Contains(ids[m.Server], m.ID) {
					ids[m.Server] = append(ids[m.Server], m.ID)
				}
			}
		}
		maps.DeleteFunc(ids, func(name string, _ []string) bool { return asked[name] })
		if len(ids) == 0 {
			return all
		}
		names := slices.Collect(maps.Keys(ids))
		for _, name := range names {
			asked[name] = true
		}
		maps.Copy(all, askAll(ctx, h, names, memberTimeout, func(ctx context.Context, name string, alive bool) (inventory, bool) {
			inv := h.askInventory(ctx, name, ids[name])
			return inv, alive || !inv.silent // omit a dead server that does not answer
		}))
	}
}

// askInventory fetches one server's inventory. The argument ids lists the replica IDs
// that the placement table has for that server. They are used to identify a server that
// is too old to send an inventory.
func (h *Host) askInventory(ctx context.Context, server string, ids []string) inventory {
	inv, err := ask[inventory](ctx, h, server, callInventory, nil)
	switch {
	case errors.Is(err, ErrInvalid):
		inv = inventory{old: true}
		for _, id := range ids {
			if heard, _ := h.probe(ctx, id); heard {
				inv.ID = id
			}
		}
	case err != nil:
		h.log.Debug("server did not report its replicas when asked for disaster recovery", "server", server, "err", err)
		return inventory{silent: true}
	default:
		inv.skew = inv.Now.Sub(h.now()).Abs()
	}
	for _, e := range inv.Entries {
		h.Learn(e)
	}
	return inv
}

// maxCensusSkew is how far a server's clock may differ from the other servers' clocks
// during a recovery. The clock matters because revisions and fencing tokens restart
// from a value that is derived from the current time.
const maxCensusSkew = time.Minute

// checkClock fails if this server's clock disagrees with the clocks of most other
// servers. The argument self is this server's name. The check does not use the clock
// offsets that gossip measures, because they would miss a clock that was set a moment
// ago.
func (s census) checkClock(self string) error {
	var skews []time.Duration
	for name, inv := range s {
		if name != self && !inv.Now.IsZero() {
			skews = append(skews, inv.skew)
		}
	}
	slices.Sort(skews)
	if n := len(skews); n > 0 && skews[(n-1)/2] > maxCensusSkew {
		return fmt.Errorf("%w: the clock of %s differs from the other servers' by %s, and recovery derives new revision numbers from it. Correct the clock, run the recovery on another server, or set a floor (a starting value) above every revision and fencing token issued so far",
			ErrConflict, self, skews[(n-1)/2].Round(time.Second))
	}
	return nil
}

// A survivor is a replica from which a group that lost its quorum could be recovered.
type survivor struct {
	placement.Replica
	replicaState
}

// A diagnosis describes which voters of a Raft group still exist, according to the
// servers' inventories.
type diagnosis struct {
	survivors []survivor // most up to date first
	voters    int
	missing   []string // IDs of the voters that did not answer, or have lost their state
	silent    []string // servers of missing voters that are alive but did not answer
	hasLeader bool
}

// lacksMajority reports whether the voters that answered are too few to elect a leader.
func (d *diagnosis) lacksMajority() bool { return 2*len(d.missing) >= d.voters }

// lostQuorum reports whether the group has no leader and cannot elect one.
func (d *diagnosis) lostQuorum() bool { return !d.hasLeader && d.lacksMajority() }

// uncertain reports whether the servers that are alive but did not answer could change
// the diagnosis: they may complete a quorum, or hold the only surviving replica.
func (d *diagnosis) uncertain() bool {
	return len(d.silent) > 0 && (len(d.survivors) == 0 || 2*(len(d.missing)-len(d.silent)) < d.voters)
}

// diagnose determines the state of k's Raft group. A voter counts as present only if
// its server answers with the same disk ID and still has the group's data. A server
// that returned with an empty disk does not count.
func (s census) diagnose(k *placement.Keyspace) (d diagnosis) {
	var voters []string
	for _, m := range k.Members {
		if !m.Learner {
			voters = append(voters, m.ID)
		}
	}
	for name, inv := range s {
		state, ok := inv.Replicas[storeOf(k)]
		if inv.old && slices.Contains(voters, inv.ID) {
			state, ok = replicaState{Group: k.Group()}, true
		}
		// Also count a replica whose epoch (its number of recoveries) is higher
		// than the placement table's. That replica was recovered, but the recovery was
		// interrupted before the table recorded it.
		recovered := epochOf(state.Group) == k.Epoch+1 || k.Name == System && epochOf(state.Group) > k.Epoch
		if ok && (state.Group == k.Group() || recovered) {
			d.survivors = append(d.survivors, survivor{placement.Replica{Server: name, ID: inv.ID}, state})
			d.hasLeader = d.hasLeader || state.HasLeader && state.Group == k.Group()
		}
	}
	coldsort.SortFunc(d.survivors, func(a, b survivor) int {
		return cmp.Or(cmp.Compare(epochOf(b.Group), epochOf(a.Group)), b.Last.Compare(a.Last), strings.Compare(a.ID, b.ID))
	})
	if len(d.survivors) > 0 && len(d.survivors[0].Voters) > 0 {
		// Prefer the replica's own configuration, because the placement table records a
		// membership change only after it has happened.
		voters = d.survivors[0].Voters
	}
	d.voters = len(voters)
	for _, id := range slices.Sorted(slices.Values(voters)) {
		server := placement.NodeOf(id)
		votes := slices.ContainsFunc(d.survivors, func(v survivor) bool { return v.ID == id && v.Group == k.Group() })
		if votes || !k.Started && s[server].ID == id { // a new group may not have written anything yet
			continue
		}
		d.missing = append(d.missing, id)
		if s[server].silent {
			d.silent = append(d.silent, server)
		}
	}
	return d
}
