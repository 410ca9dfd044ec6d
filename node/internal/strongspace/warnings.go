package strongspace

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/holdings"
)

// Warnings reports a blocked bootstrap, conflicting placement tables, faults of the
// Raft storage, diverged replicas, and eventual data that a strong keyspace shadows.
func (m *Manager) Warnings() (all []problem.Problem) {
	h := m.host.Load()
	if h != nil {
		if err := h.Stuck(); err != nil {
			p := problem.FromError(err, problem.Bootstrap)
			p.Cause = "strong keyspaces cannot begin: " + p.Cause
			all = append(all, p)
		}
	}
	all = append(all, m.fleet.warnings()...)
	m.choice.mu.Lock()
	ignored := m.choice.ignored
	m.choice.mu.Unlock()
	for _, server := range ignored {
		if server == m.cfg.Name {
			all = append(all, m.fencedProblem())
		} else {
			all = append(all, problem.Problem{
				Code:    problem.SecondTable,
				Subject: server,
				Cause:   fmt.Sprintf("server %s has a second placement table of strong keyspaces, which the cluster ignores", server),
				Fix:     "stop it, move the directory 'strong' out of its data directory, and start it again",
			})
		}
	}
	if h != nil {
		for _, fault := range h.Faults() {
			all = append(all, problem.FromError(fault, problem.ReplicaDamaged))
		}
		alone := m.cfg.Seeds.None() && !m.cfg.Links.EverLinked() && len(m.cfg.Directory.View().Others()) == 0
		if alone && m.refusals.observe(m.cfg.Mesh.Stats()) {
			all = append(all, problem.Problem{
				Code: problem.SecondCluster,
				Cause: "this server is alone in its cluster, and refuses connections from nodes of another one; if the server belongs to that other cluster, a leftover --init or --bootstrap-servers " +
					"has created a second cluster",
				Fix: "stop it, move its data directory aside, and start it with --join instead of that flag. " +
					"If you have restored a backup on this server, keep it running, and stop the nodes of the old cluster instead",
			})
		}
		for _, c := range h.Comparisons() {
			if servers := c.Differing(); len(servers) > 0 {
				all = append(all, problem.Problem{
					Code:    problem.Diverged,
					Subject: c.Keyspace,
					Cause:   fmt.Sprintf("keyspace %s: the replica at %s differs from the others, because of a bug or failing memory", c.Keyspace, strings.Join(servers, ", ")),
					Fix:     "restart that server with an empty directory to rebuild it",
				})
			}
		}
	}
	for _, r := range m.cfg.Replicas.All() {
		if name := r.ID.Name; !holdings.IsSystem(name) && m.Exists(name) {
			all = append(all, problem.Problem{
				Code:    problem.Shadowed,
				Subject: name,
				Cause:   fmt.Sprintf("keyspace %s is strong, and there is eventual data of that name", name),
				Fix:     fmt.Sprintf("export the eventual data as keyspace %s%s, and then remove it under that name, which deletes its keys", name, client.EventualSuffix),
			})
		}
	}
	return all
}

// refusalWarningTTL is how long the warning about refused connections lasts after the
// most recent refusal.
const refusalWarningTTL = 30 * time.Second

// A refusalMonitor notices when a server that created a cluster by itself is dialed by nodes
// of another cluster. The server may be a wiped member that bootstrapped while it was
// isolated. The callers are not authenticated, so this causes only a warning.
// The zero value is ready to use. It is safe for concurrent use.
type refusalMonitor struct {
	mu           sync.Mutex // protects the fields below
	refused      int64      // total number of refused connections
	lastIncrease time.Time  // when refused was last seen to increase
}

// observe records the mesh's counters, and reports whether it refused a connection recently.
func (r *refusalMonitor) observe(st mesh.Stats) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if refused := st.LinksRefused + st.StreamsDistrusted.Foreign + st.StreamsDistrusted.Other; refused > r.refused {
		r.refused, r.lastIncrease = refused, time.Now()
	}
	return r.refused > 0 && time.Since(r.lastIncrease) <= refusalWarningTTL
}
