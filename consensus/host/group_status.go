package host

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// A GroupStatus is the state of a Raft group according to this server's member.
type GroupStatus struct {
	Name  string // name of the keyspace, or of the shared log if several keyspaces share the group
	Group string // group ID
	// Keyspaces lists the keyspaces that are stored in the group, sorted by name.
	Keyspaces []ServedKeyspace

	Role   string // leader, follower or candidate
	Leader string // server name; empty if unknown
	Term   uint64
	// Elections is the number of terms that have started since this member was opened.
	Elections uint64
	// Quorum is set while a leader is known; a leader steps down within a second of
	// losing its quorum. Since is when Quorum last changed, accurate to about two
	// seconds.
	Quorum bool
	Since  time.Time
	// Lag is the number of committed entries that this member has not applied yet.
	Lag uint64
	// Members is the Raft configuration, sorted by ID.
	Members []placement.Member
}

// A ServedKeyspace is a strong keyspace with a replica on this server.
type ServedKeyspace struct {
	Name     string
	Sessions int // number of open lease sessions
}

const (
	// leaderPollInterval is how often watchLeaders checks whether each group has a
	// leader.
	leaderPollInterval = 2 * time.Second
	// leaderlessWarnAfter is how long a group may lack a leader before a warning is
	// logged. A normal election takes less.
	leaderlessWarnAfter = 5 * time.Second
)

// A leaderState records whether a group had a leader when it was last checked, and
// since when.
type leaderState struct {
	known  bool
	since  time.Time
	logged bool // the lack of a leader has been logged
}

// Groups returns the status of the Raft groups that run on this server, sorted by group
// ID. It reads only memory.
func (h *Host) Groups() (all []GroupStatus) {
	now := time.Now()
	for _, run := range h.allRunning() {
		g := run.raft()
		st, err := g.Status()
		if err != nil {
			continue // the group is closing
		}
		h.mu.Lock()
		q := run.updateLeaderState(st, now)
		served := maps.Clone(run.keyspaces)
		h.mu.Unlock()
		if run.replica != nil {
			served[run.keyspace] = tenant{replica: run.replica}
		}
		s := GroupStatus{
			Name: run.keyspace, Group: run.group, Role: strings.ToLower(st.State), Leader: placement.NodeOf(st.Leader.ID), Term: st.Term,
			Elections: st.Term - min(run.term, st.Term), Quorum: q.known, Since: q.since, Lag: st.Waiting, Members: h.observationOf(g).Members,
		}
		for _, name := range slices.Sorted(maps.Keys(served)) {
			s.Keyspaces = append(s.Keyspaces, ServedKeyspace{name, served[name].replica.View().Status().Sessions})
		}
		coldsort.SortFunc(s.Members, func(a, b placement.Member) int { return strings.Compare(a.ID, b.ID) })
		all = append(all, s)
	}
	return all
}

// allRunning returns the groups that run on this server, sorted by group ID.
func (h *Host) allRunning() []*localGroup {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.SortedFunc(maps.Values(h.running), func(a, b *localGroup) int { return strings.Compare(a.group, b.group) })
}

// updateLeaderState records whether the group has a leader according to st, and returns
// the new state. The caller must hold Host.mu.
func (r *localGroup) updateLeaderState(st group.Status, now time.Time) leaderState {
	if known := st.Leader.ID != ""; known != r.leader.known || r.leader.since.IsZero() {
		r.leader.known, r.leader.since = known, now
	}
	return r.leader
}

// watchLeaders logs when a group loses its leader and when it has one again.
func (h *Host) watchLeaders() {
	ticker := time.NewTicker(leaderPollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-h.ctx.Done():
			return
		case <-ticker.C:
		}
		h.logLeaderChanges(time.Now())
	}
}

func (h *Host) logLeaderChanges(now time.Time) {
	for _, run := range h.allRunning() {
		st, err := run.raft().Status()
		if err != nil {
			continue
		}
		h.mu.Lock()
		q := run.updateLeaderState(st, now)
		lost := !q.known && !q.logged && now.Sub(q.since) >= leaderlessWarnAfter
		found := q.known && q.logged
		run.leader.logged = q.logged && !found || lost
		h.mu.Unlock()
		switch {
		case lost:
			h.log.Warn("group has no leader: a majority of its voters is unreachable, so its keyspaces reject writes", "group", run.group, "voters", len(st.Voters))
		case found:
			h.log.Info("group has a leader again", "group", run.group, "leader", st.Leader.ID, "term", st.Term)
		}
	}
}
