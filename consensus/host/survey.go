package host

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/model/health"
)

const (
	// reportTimeout is how long a survey waits for a server's report.
	reportTimeout = time.Second
	// maxLegacyLag is the lag, in log entries, up to which a replica counts as caught
	// up if it or its leader is too old to report log indexes.
	maxLegacyLag = 256
)

// catchUpDelays are the pauses after which a health check asks a lagging voter again.
// Under load, a follower always trails the leader a little. It therefore counts as
// caught up if, within these pauses, it reaches the commit index that the leader had
// when the check started.
var catchUpDelays = [...]time.Duration{10 * time.Millisecond, 50 * time.Millisecond, 250 * time.Millisecond}

// Survey asks the servers for the state of their replicas, and returns the health facts
// of every Raft group. All facts are collected during the call; none are cached. Survey
// needs no quorum, and takes about a second if a server does not answer.
//
// It asks the servers that the placement table lists, and any additional servers named
// in the arguments.
func (h *Host) Survey(ctx context.Context, also ...string) health.Facts {
	f := h.survey(ctx, also).facts()
	for i := range f.Servers {
		alive, since := h.cfg.Alive(f.Servers[i].Name)
		f.Servers[i].Left = !alive && since.IsZero()
	}
	return f
}

// A survey is a health check of the running replicas, which yields health.Facts. Each
// server answers from memory with a [report], so a survey is cheap enough to run often.
// In contrast, a [census] inspects the servers' disks, for disaster recovery.
type survey struct {
	entries []Entry // the placement entries that this server knows, sorted by name
	// reports is keyed by server name. The value is nil if the server did not answer.
	reports map[string]*report
	// later holds newer reports of servers that were lagging at first.
	later map[string]*report
}

func (h *Host) survey(ctx context.Context, also []string) *survey {
	s := &survey{entries: h.sortedEntries(), later: make(map[string]*report)}
	s.reports = h.askReports(ctx, []string{h.cfg.Name}, s)
	// The first round may reveal servers that this one has not heard of.
	for range 2 {
		unasked := slices.DeleteFunc(slices.Concat(also, s.serverNames()), func(name string) bool {
			_, asked := s.reports[name]
			return asked
		})
		maps.Copy(s.reports, h.askReports(ctx, unasked, s))
	}
	for _, delay := range catchUpDelays {
		lagging := s.laggingServers()
		if len(lagging) == 0 || h.sleep(ctx, delay) != nil {
			break
		}
		for name, r := range h.askReports(ctx, lagging, s) {
			if r != nil && r.Server == s.reports[name].Server {
				s.later[name] = r
			} else {
				s.reports[name] = r
			}
		}
	}
	return s
}

// askReports fetches the reports of the given servers concurrently. A server that does
// not answer has a nil report.
func (h *Host) askReports(ctx context.Context, servers []string, s *survey) map[string]*report {
	slices.Sort(servers)
	servers = slices.Compact(servers)
	groups := slices.DeleteFunc(slices.Clone(s.entries), func(e Entry) bool { return !isGroup(&e.Keyspace) })
	return askAll(ctx, h, servers, reportTimeout, func(ctx context.Context, server string, alive bool) (*report, bool) {
		if alive {
			// Dial again at once, even if an earlier dial failed. Such failures are
			// common just after a server has joined, while its address is unknown.
			h.client.ResetBackoff(server)
		}
		r, err := h.askReport(ctx, server, groups)
		if err != nil {
			return nil, true
		}
		return &r, true
	})
}

// isGroup reports whether an entry describes a Raft group of its own. That excludes
// removed keyspaces, and keyspaces that are stored in a shared group.
func isGroup(k *placement.Keyspace) bool { return !k.Removed && k.Log == "" }

// serverNames returns the servers that the entries and reports mention, with duplicates.
func (s *survey) serverNames() (names []string) {
	for _, e := range s.entries {
		if isGroup(&e.Keyspace) {
			for _, m := range e.Keyspace.Members {
				names = append(names, m.Server)
			}
		}
	}
	for _, server := range s.registered() {
		names = append(names, server.Name)
	}
	for _, r := range s.reports {
		if r == nil {
			continue
		}
		for _, g := range r.Groups {
			for _, m := range g.Members {
				names = append(names, m.Server)
			}
		}
	}
	return names
}

// registered returns the servers in the newest replica of the placement table that
// answered.
func (s *survey) registered() (servers []placement.Server) {
	var revision uint64
	for _, r := range s.reports {
		if r != nil && r.CatalogRevision > revision {
			servers, revision = r.Registered, r.CatalogRevision
		}
	}
	return servers
}

// laggingServers returns the servers that have a voter whose log is behind its
// leader's.
func (s *survey) laggingServers() (names []string) {
	for _, g := range s.facts().Groups {
		for _, r := range g.Voters() {
			if g.Leader != "" && r.State == health.Behind && !r.DiskFull {
				names = append(names, r.Server)
			}
		}
	}
	return names
}

// facts evaluates the reports. It is a pure function of s.
func (s *survey) facts() (f health.Facts) {
	f.Servers = s.servers()
	zones := make(map[string]string)
	for _, server := range f.Servers {
		zones[server.Name] = server.Zone
	}
	known := make(map[string]*placement.Keyspace)
	tenants := make(map[string][]string) // names of the keyspaces in each shared Raft group
	for i := range s.entries {
		k := &s.entries[i].Keyspace
		known[k.Name] = k
		if k.Log != "" && !k.Removed {
			tenants[k.Log] = append(tenants[k.Log], k.Name)
		}
	}
	add := func(id string, k *placement.Keyspace) {
		g := s.group(id, k, zones)
		if g.Keyspaces = tenants[k.Name]; !strings.HasPrefix(k.Name, "_") {
			g.Keyspaces = []string{k.Name}
		}
		f.Groups = append(f.Groups, g)
	}
	for _, k := range known {
		if isGroup(k) {
			add(k.Group(), k)
		}
	}
	// Add the groups that a server reported but for which this server has no placement
	// entry yet. That happens if the group or this server is very new.
	for _, name := range slices.Sorted(maps.Keys(s.reports)) {
		if r := s.reports[name]; r != nil {
			for id, g := range r.Groups {
				if known[g.Name] == nil {
					known[g.Name] = &placement.Keyspace{Name: g.Name}
					add(id, known[g.Name])
				}
			}
		}
	}
	coldsort.SortFunc(f.Groups, func(a, b health.Group) int { return strings.Compare(a.Name, b.Name) })
	return f
}

// servers merges the placement table's list of servers with those that answered.
func (s *survey) servers() []health.Server {
	servers := make(map[string]health.Server)
	for _, listed := range s.registered() {
		r := s.reports[listed.Name]
		same := r == nil || r.legacy || r.Server.Disk == listed.Disk
		servers[listed.Name] = health.Server{Name: listed.Name, Zone: listed.Zone, Registered: same, Draining: same && listed.Draining}
	}
	for name, r := range s.reports {
		if r == nil {
			continue
		}
		server := servers[name]
		server.Name, server.Up, server.DiskFull = name, !r.Stopping, r.DiskFull
		if !r.legacy {
			server.Zone = r.Server.Zone
		}
		servers[name] = server
	}
	return coldsort.SortedFunc(maps.Values(servers), func(a, b health.Server) int { return strings.Compare(a.Name, b.Name) })
}

// group evaluates the reports about one group. It takes the members from the newest
// committed configuration, which a replica may know before the placement table does.
func (s *survey) group(id string, k *placement.Keyspace, zones map[string]string) health.Group {
	g := health.Group{Name: k.Name, Wanted: k.Voters}
	if k.Change != nil {
		g.Change = k.Change.Why
	}
	members, index := k.Members, k.Index
	var leader *report
	running, starting := 0, 0
	for name, r := range s.reports {
		if r == nil {
			continue
		}
		replica, runs := r.Groups[id]
		if runs {
			running++
		}
		if replica.Starting {
			starting++
		}
		if replica.Index > index {
			members, index = nil, replica.Index
			for _, m := range replica.Members {
				members = append(members, placement.Replica{Server: m.Server, ID: m.ID, Learner: !m.Voter})
			}
		}
		// A deposed leader may not have noticed yet, so the highest term wins.
		if runs && replica.Leader == name && (leader == nil || replica.Term > leader.Groups[id].Term) {
			leader, g.Leader = r, name
		}
	}
	g.Starting = running > 0 && starting == running
	if leader != nil && leader.Groups[id].Pending && g.Change == "" {
		g.Change = "a new configuration is being committed"
	}
	for _, m := range members {
		r := health.Replica{ID: m.ID, Server: m.Server, Zone: zones[m.Server], Voter: !m.Learner}
		r.State, r.Lag = s.replicaState(id, m, leader)
		r.DiskFull = r.State == health.Behind && s.reports[m.Server].Groups[id].DiskFull
		g.Replicas = append(g.Replicas, r)
	}
	coldsort.SortFunc(g.Replicas, func(a, b health.Replica) int { return strings.Compare(a.ID, b.ID) })
	return g
}

// replicaState returns the state and the lag of one member. leader is nil if the group has none.
func (s *survey) replicaState(group string, m placement.Replica, leader *report) (health.State, uint64) {
	r := s.reports[m.Server]
	if r == nil {
		return health.Unreachable, 0
	}
	if later := s.later[m.Server]; later != nil {
		r = later
	}
	replica, runs := r.Groups[group]
	switch {
	case r.Stopping:
		return health.Stopped, 0
	case r.Server.Replica().ID != m.ID:
		return health.Wiped, 0
	case !runs:
		return health.Stopped, 0
	case leader == nil:
		return health.Behind, 0
	}
	led := leader.Groups[group]
	lag := led.Commit - min(led.Commit, replica.Last)
	caughtUp := lag == 0 && replica.Term == led.Term
	if r.legacy || leader.legacy {
		i := slices.IndexFunc(led.Members, func(o placement.Member) bool { return o.ID == m.ID })
		if i < 0 || led.Members[i].Lag == placement.UnknownLag {
			return health.Behind, 0
		}
		lag = led.Members[i].Lag
		caughtUp = lag <= maxLegacyLag
	}
	if !caughtUp || replica.Stalled || replica.Leader != leader.Server.Name {
		return health.Behind, lag
	}
	return health.Healthy, lag
}
