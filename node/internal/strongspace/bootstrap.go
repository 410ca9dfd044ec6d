package strongspace

import (
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// A server with an empty disk cannot tell whether its bootstrap flags are meant for a
// new cluster, or are left over from before it lost its disk. So before it creates a
// new placement table, it looks for an existing cluster. It contacts its join
// addresses, and waits for members that remember it to reconnect.

const (
	// discoveryPeriod is how long a server waits for members to reconnect. They redial a
	// failed member every 2 s.
	discoveryPeriod = 3 * time.Second
	// syncPeriod is the time allowed for anti-entropy with the last peer that was reached.
	syncPeriod = time.Second
	// seedAttempt is the time allowed for the first attempt to resolve and dial a join address.
	seedAttempt = 5 * time.Second
	// seedTimeout is how long a minority of unresponsive join addresses delays the bootstrap.
	seedTimeout = 30 * time.Second
)

// A bootstrapGate decides when a server may create a new placement table, which it must
// not do if the cluster already has one. It is used by one goroutine.
type bootstrapGate struct {
	m                *Manager
	newCA, fixedPort bool      // from ServerConfig
	awaitsLeases     bool      // see candidates
	leasesEnd        time.Time // zero until listCandidates has succeeded
	answered         []string  // the seeds when they last allowed the bootstrap
	lastBlocked      time.Time // when checkPeersAsked last returned an error
}

// check implements host.Config.MayBootstrap.
func (g *bootstrapGate) check() error {
	now := time.Now()
	uptime := now.Sub(g.m.cfg.Started)
	if err := g.checkPeersAsked(uptime); err != nil {
		g.lastBlocked = now
		return err
	}
	g.m.Refresh(host.System)
	exists := g.m.PlacementID() != ""
	if exists || now.Sub(g.lastBlocked) < syncPeriod || uptime < discoveryPeriod && g.reachable() {
		return host.ErrDiscovering
	}
	return nil
}

// reachable reports whether members of an existing cluster could connect to this node.
func (g *bootstrapGate) reachable() bool {
	if g.newCA {
		return false // no other node trusts the new CA, and the node already looked for a cluster before creating it
	}
	return !g.m.cfg.Seeds.None() || g.fixedPort
}

// checkPeersAsked returns nil once this server has heard from every node that might
// know of an existing placement table, and an error until then.
func (g *bootstrapGate) checkPeersAsked(uptime time.Duration) error {
	cfg := &g.m.cfg
	for _, seed := range cfg.Seeds.Unanswered() {
		switch {
		case seed.Reached, uptime >= seedTimeout && g.reachesMostSeeds():
		case uptime < seedAttempt:
			return host.ErrDiscovering
		case seed.Problem != "": // an unreached seed without a Problem is this node's own address, and is skipped
			return blockedBy(seed)
		}
	}
	others := cfg.Directory.View().Others()
	alone := cfg.Links.Len() == 0 && len(others) == 0
	seeking := func(m *peers.Member) bool { return m.Alive() && m.Record != nil && m.Record.Seeking }
	switch table := cfg.Replicas.Status(holdings.Strong); {
	case alone || table.Evidence == knowledge.History:
		return nil
	case table.Reconciled() && uptime < seedTimeout && slices.ContainsFunc(others, seeking):
		return host.ErrDiscovering // the join address of another new node may belong to an existing cluster too
	case table.Reconciled():
		return nil
	case uptime < seedAttempt:
		return host.ErrDiscovering
	}
	return &problem.Error{Problem: problem.Problem{
		Code:  problem.Bootstrap,
		Cause: "this server has not completed the initial sync with any member, so it cannot rule out that a placement table exists and will not create a new one",
		Fix:   "start another member",
	}}
}

// blockedBy returns the error for a seed that blocks the bootstrap. A host name or
// Config.Seeds can stand for many addresses, so the error names the one that is silent.
func blockedBy(seed mesh.SeedStatus) error {
	var cause string
	switch {
	case seed.Silent == "" && seed.Problem != "":
		cause = fmt.Sprintf("join address %s has not answered (%s)", seed.Addr, seed.Problem)
	case seed.Silent == "" || seed.Silent == seed.Addr:
		cause = fmt.Sprintf("join address %s has not answered", seed.Addr)
	default:
		cause = fmt.Sprintf("join address %s includes %s, which has not answered", seed.Addr, seed.Silent)
	}
	return &problem.Error{Problem: problem.Problem{
		Code:  problem.Bootstrap,
		Cause: cause + ", and may belong to an existing cluster",
		Fix:   "start that node, or remove it from --join",
	}}
}

// reachesMostSeeds reports whether more than half of the join addresses answer,
// counting this node's own address. If so, the node is not on the minority side of a
// partition, and the silent addresses may belong to machines that are retired or not
// installed yet.
func (g *bootstrapGate) reachesMostSeeds() bool {
	seeds, reached := g.m.cfg.Mesh.Seeds(), 0
	for _, seed := range seeds {
		if seed.Reached {
			reached++
		}
	}
	return 2*reached > len(seeds) && g.m.cfg.Links.Len() > 0
}

// isNewcomer reports whether the node has a data directory and join addresses, and has never
// been connected to another node.
func (m *Manager) isNewcomer(identityPath string) bool {
	if m.dataDir == "" || m.cfg.Seeds.None() {
		return false
	}
	_, hadPeers, err := mesh.ReadClusterID(identityPath)
	return err == nil && !hadPeers
}
