//go:build !meshkv_lean && !meshkv_nometrics

package status

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/node/internal/strongadmin"
	"github.com/meshkv/meshkv/node/internal/strongspace"
)

// newStrongCollector exports the state of a server's Raft groups.
func newStrongCollector(spaces *strongspace.Manager, monitor *strongadmin.HealthMonitor) prometheus.Collector {
	sessions := describe("strong_sessions", "Open lease sessions of a strong keyspace with a replica on this node.", "keyspace")
	differs := describe("strong_differing_replicas", "Replicas that differed from the majority in this node's last consistency check. Absent until the first check. Alert above 0.", "keyspace")
	var measures []measure[host.GroupStatus]
	add := func(kind prometheus.ValueType, name, help string, read func(*host.GroupStatus) float64) {
		measures = append(measures, measure[host.GroupStatus]{describe(name, help, "group"), kind, read})
	}
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	add(gauge, "raft_leader", "1 if this node leads the Raft group. A group is named after its keyspace, or after the log that several keyspaces share.",
		func(g *host.GroupStatus) float64 { return oneIf(g.Role == "leader") })
	add(gauge, "raft_quorum", "1 if the Raft group has a leader that a majority follows, as far as this node knows. Alert on 0.",
		func(g *host.GroupStatus) float64 { return oneIf(g.Quorum) })
	add(gauge, "raft_term", "Term of the Raft group.", func(g *host.GroupStatus) float64 { return float64(g.Term) })
	add(counter, "raft_elections_total", "Raft terms (elections) that have started in the group since this node opened its replica.",
		func(g *host.GroupStatus) float64 { return float64(g.Elections) })
	add(gauge, "raft_lag_entries", "Committed entries of the Raft group that this node has not applied yet.",
		func(g *host.GroupStatus) float64 { return float64(g.Lag) })
	tolerance := describe("failure_tolerance", "How many more servers can fail before some Raft group loses its quorum. Negative if a quorum is already lost, and 0 if unknown. Exported only by servers, which query the other servers on each scrape. Alert below 1.")
	safe := describe("safe_to_stop", "1 if it is safe to take another server down, for example during a rolling restart. Exported only by servers.")
	problems := describe("health_problems", "Number of problems with the voters of Raft groups; \"meshkv doctor\" lists them. Exported only by servers.")
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		if h := spaces.Host(); h != nil {
			health, servers := monitor.Health(context.Background()), 0 // Health has its own timeout
			if health.FailureTolerance != nil {
				servers = *health.FailureTolerance
			}
			ch <- prometheus.MustNewConstMetric(tolerance, gauge, float64(servers))
			ch <- prometheus.MustNewConstMetric(safe, gauge, oneIf(health.SafeToStop))
			ch <- prometheus.MustNewConstMetric(problems, gauge, float64(len(health.Problems)))
			for _, done := range h.Comparisons() {
				ch <- prometheus.MustNewConstMetric(differs, prometheus.GaugeValue, float64(len(done.Differing())), done.Keyspace)
			}
		}
		for _, g := range spaces.Groups() {
			for _, m := range measures {
				m.collect(ch, &g, g.Name)
			}
			for _, k := range g.Keyspaces {
				ch <- prometheus.MustNewConstMetric(sessions, prometheus.GaugeValue, float64(k.Sessions), k.Name)
			}
		}
	})
}
