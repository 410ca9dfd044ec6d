package host

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/placement"
)

// A GroupStatus is a Raft group as this server's member of it knows it.
type GroupStatus struct {
	Name  string // of its keyspace, or of the log that several share
	Group string // id
	// Keyspaces are those that it serves, by name; there is one unless the log is shared.
	Keyspaces []ServedKeyspace

	Role   string // leader, follower or candidate
	Leader string // node; empty: this server knows of none
	Term   uint64
	// Elections is how many terms have begun since the member was opened.
	Elections uint64
	// Quorum: a leader is known, which steps down within a second when no majority answers. Since is since when that is so, or is
	// not, as it was noticed within leaderEvery.
	Quorum bool
	Since  time.Time
	// Lag is how many committed entries are not applied here.
	Lag uint64
	// Members are those of the configuration, by id.
	Members []placement.Member
}

// A ServedKeyspace is a strong keyspace at this server.
type ServedKeyspace struct {
	Name     string
	Sessions int // of clients, open
}

const (
	// leaderEvery is how often it is looked whether groups have a leader.
	leaderEvery = 2 * time.Second
	// leaderless is for how long a group has none before that is logged: elections take less.
	leaderless = 5 * time.Second
)

// A quorum is whether a group has a leader, as it was noticed last.
type quorum struct {
	known  bool
	since  time.Time
	logged bool // that it has none
}

// Groups are the Raft groups of which this server has a member, by id. It reads memory alone.
func (h *Host) Groups() (all []GroupStatus) {
	now := time.Now()
	for _, run := range h.allRunning() {
		g := run.raft()
		st, err := g.Status()
		if err != nil {
			continue // it ends
		}
		h.mu.Lock()
		q := run.notice(st, now)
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
		slices.SortFunc(s.Members, func(a, b placement.Member) int { return strings.Compare(a.ID, b.ID) })
		all = append(all, s)
	}
	return all
}

// allRunning are the members of groups here, by the ids of those.
func (h *Host) allRunning() []*running {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.SortedFunc(maps.Values(h.running), func(a, b *running) int { return strings.Compare(a.group, b.group) })
}

// notice takes note of whether the group has a leader. The caller holds the host's mu.
func (r *running) notice(st group.Status, now time.Time) quorum {
	if known := st.Leader.ID != ""; known != r.quorum.known || r.quorum.since.IsZero() {
		r.quorum.known, r.quorum.since = known, now
	}
	return r.quorum
}

// watchLeaders logs which groups are without a leader, and when they have one again.
func (h *Host) watchLeaders() {
	ticker := time.NewTicker(leaderEvery)
	defer ticker.Stop()
	for {
		select {
		case <-h.ctx.Done():
			return
		case <-ticker.C:
		}
		h.noticeLeaders(time.Now())
	}
}

func (h *Host) noticeLeaders(now time.Time) {
	for _, run := range h.allRunning() {
		st, err := run.raft().Status()
		if err != nil {
			continue
		}
		h.mu.Lock()
		q := run.notice(st, now)
		lost := !q.known && !q.logged && now.Sub(q.since) >= leaderless
		found := q.known && q.logged
		run.quorum.logged = q.logged && !found || lost
		h.mu.Unlock()
		switch {
		case lost:
			h.log.Warn("group has no leader: most of its voters are not reached, and its keyspaces take no writes", "group", run.group, "voters", len(st.Voters))
		case found:
			h.log.Info("group has a leader again", "group", run.group, "leader", st.Leader.ID, "term", st.Term)
		}
	}
}
