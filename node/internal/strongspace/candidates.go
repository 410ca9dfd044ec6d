package strongspace

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/healing"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// candidates implements host.Config.Candidates. A dialed client may outlive all replicas, and still
// hold a lease of theirs, so servers that heal wait as long as for a lost quorum.
func (g *bootstrapGate) candidates() (servers []string, err error) {
	if g.m.PlacementID() != "" {
		return nil, host.ErrDiscovering
	}
	g.m.cfg.Mesh.RefreshSeeds()
	listed := g.m.cfg.Mesh.SeedAddrs() // read first, so that the checks cover all of these addresses
	servers, err = g.listCandidates(listed)
	if !g.awaitsLeases {
		return servers, err
	}
	if err != nil {
		if slices.ContainsFunc(listed, func(addr string) bool { return !slices.Contains(g.answered, addr) }) {
			g.leasesEnd = time.Time{} // the seeds had omitted it, and it may still renew leases
		}
		return nil, err
	}
	g.answered = listed
	if g.leasesEnd.IsZero() {
		g.leasesEnd = time.Now().Add(healing.MinWait)
		g.m.cfg.Logger.Info("found no earlier cluster; waiting for the leases that its clients may still hold before creating the first Raft group", "wait", healing.MinWait)
	}
	if time.Now().Before(g.leasesEnd) {
		return nil, host.ErrDiscovering
	}
	return servers, nil
}

// listCandidates returns the other servers. Identical replicas keep their bootstrap setting
// forever, so every set of new replicas would create a cluster if it failed to find the live
// one. The seeds are therefore taken as the complete list of replicas, with two conditions
// that no timeout lifts:
//
//   - A member answers at every address. A silent address may be a replica of the live cluster.
//   - Every other server's address is listed. That proves that the list is recent, and is not
//     the address of a load balancer, which could hide the live cluster.
func (g *bootstrapGate) listCandidates(listed []string) (servers []string, err error) {
	cfg := &g.m.cfg
	blocked := func(fix, format string, args ...any) error {
		return &problem.Error{Problem: problem.Problem{Code: problem.Bootstrap, Cause: fmt.Sprintf(format, args...), Fix: fix}}
	}
	if silent := cfg.Seeds.Unanswered(); len(silent) > 0 && !cfg.Seeds.None() {
		return nil, blockedBy(silent[0])
	}
	if err := g.check(); err != nil {
		return nil, err
	}
	for _, m := range cfg.Mesh.Snapshot().Members {
		running := m.Status == mesh.StatusAlive || m.Status == mesh.StatusSuspect
		if !running || m.Name == cfg.Name || !slices.Contains(m.Roles, peers.ServerRole) {
			continue
		}
		if !slices.Contains(listed, m.Addr) {
			return nil, blocked("set --join to a name that resolves to every server, ready or not, such as a headless Service with publishNotReadyAddresses",
				"the join addresses do not include server %s at %s, so they may also omit the servers of an existing cluster", m.Name, m.Addr)
		}
		servers = append(servers, m.Name)
	}
	return servers, nil
}

// AwaitsCluster reports whether this server is one of several identical replicas, and has neither
// created nor found a placement table.
func (m *Manager) AwaitsCluster() bool {
	h := m.host.Load()
	if h == nil || !m.expects {
		return false
	}
	id, _ := h.Catalog()
	return id == ""
}
