package strongadmin

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/problem"
)

const (
	// quorumGrace is how long a Raft group must be without a leader before the node warns.
	// An election takes less time.
	quorumGrace = 5 * time.Second
	// watchInterval is how often a server checks whether a group may have lost its quorum.
	watchInterval = 4 * pulse.Beat
	// surveyTTL is how long QuorumWarnings relies on the result of a survey.
	surveyTTL = watchInterval + 2*checkTimeout
)

// Run performs a server's background checks until ctx is done: first the readiness checks, and
// then a survey whenever a group may have lost its quorum. A healthy cluster causes no traffic.
// On other nodes, Run returns at once.
func (m *HealthMonitor) Run(ctx context.Context) {
	h := m.cfg.Strong.Host()
	if h == nil {
		return
	}
	m.checkWiped(ctx, h)
	if m.cfg.Disposable {
		m.awaitHandover(ctx, h)
	}
	for wait.Sleep(ctx, pulse.Until(time.Now(), watchInterval)) == nil {
		if len(m.stalledGroups(time.Now()).Groups) > 0 || len(m.cfg.Strong.Host().Displaced()) > 0 { // the host may have been replaced
			m.Survey(ctx)
		}
	}
}

// QuorumWarnings returns a warning for the Raft groups that cannot accept writes. It
// sends no requests, but combines this node's own view with the servers' answers to the
// latest Survey. Those answers are needed because a server that has lost its disk looks
// alive in the member list, although it can no longer vote.
func (m *HealthMonitor) QuorumWarnings(now time.Time) []problem.Problem {
	if now.Sub(m.cfg.Started) < quorumGrace { // the node may not have reached the other members yet
		return nil
	}
	facts := m.stalledGroups(now)
	if recent := m.lastSurvey.Load(); recent != nil && now.Sub(recent.at) < surveyTTL {
		for _, g := range recent.facts.Groups {
			if i := slices.IndexFunc(facts.Groups, func(o health.Group) bool { return o.Name == g.Name }); i >= 0 {
				facts.Groups[i].Replicas = g.Replicas
			} else if g.Leader == "" && g.QuorumLost() && slices.Contains(m.cfg.Strong.Host().Displaced(), g.Name) {
				facts.Groups = append(facts.Groups, g)
			}
		}
	}
	return facts.Outages()
}

// stalledGroups returns the groups whose local replica has had no leader for quorumGrace, and
// the groups without a local replica in which at least half of the voters have failed.
func (m *HealthMonitor) stalledGroups(now time.Time) (stalled health.Facts) {
	replica := func(id, server string, voter bool) health.Replica {
		r := health.Replica{ID: id, Server: server, Voter: voter, State: health.Unknown}
		if !m.cfg.Directory.View().Member(server).Responsive() {
			r.State = health.Unreachable
		}
		return r
	}

	handled := make(map[string]bool) // by group name
	for _, local := range m.cfg.Strong.Groups() {
		handled[local.Name] = true
		if local.Quorum || now.Sub(local.Since) < quorumGrace {
			continue
		}
		g := health.Group{Name: local.Name}
		for _, r := range local.Members {
			g.Replicas = append(g.Replicas, replica(r.ID, r.Server, r.Voter))
		}
		if len(g.Replicas) == 0 { // just after a restart, Raft reports no members; use those in the keyspace's placement entry
			e, _ := m.cfg.Strong.Entry(g.Name)
			for _, r := range e.Keyspace.Members {
				g.Replicas = append(g.Replicas, replica(r.ID, r.Server, !r.Learner))
			}
		}
		stalled.Groups = append(stalled.Groups, g)
	}

	keyspaces := make(map[string][]string) // by group name
	for name, e := range m.cfg.Strong.Entries() {
		k := &e.Keyspace
		switch {
		case k.Removed:
			continue
		case k.Log != "": // the keyspace shares the Raft group k.Log with others
			keyspaces[k.Log] = append(keyspaces[k.Log], name)
			if _, known := m.cfg.Strong.Entry(k.Log); known {
				continue
			}
			name = k.Log // the shared group has no entry of its own, so take its members from this keyspace
		case !k.Shared && name != host.System:
			keyspaces[name] = []string{name}
		}
		g := health.Group{Name: name}
		for _, r := range k.Members {
			g.Replicas = append(g.Replicas, replica(r.ID, r.Server, !r.Learner))
		}
		if !handled[name] && len(g.Replicas) > 0 && g.QuorumLost() {
			handled[name] = true
			stalled.Groups = append(stalled.Groups, g)
		}
	}
	for i := range stalled.Groups {
		stalled.Groups[i].Keyspaces = keyspaces[stalled.Groups[i].Name]
	}
	coldsort.SortFunc(stalled.Groups, func(a, b health.Group) int { return strings.Compare(a.Name, b.Name) })
	return stalled
}
