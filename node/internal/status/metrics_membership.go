package status

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// newMembershipCollector exports counters of the work that membership changes cause,
// such as dials and joins. They grow faster on a machine that is short of CPU time.
func newMembershipCollector(m *mesh.Mesh, t *peers.Topology) prometheus.Collector {
	topologies := describe("overlays_total", "Times that this node recomputed which peers to link to. This happens at most once every 2 seconds while membership changes.")
	var measures []measure[mesh.Stats]
	add := func(kind prometheus.ValueType, name, help string, read func(*mesh.Stats) int64) {
		measures = append(measures, measure[mesh.Stats]{describe(name, help), kind, func(s *mesh.Stats) float64 { return float64(read(s)) }})
	}
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	add(gauge, "late", "1 while this node is starved of CPU time, and therefore does not treat silent members as failed.",
		func(s *mesh.Stats) int64 { return int64(oneIf(s.Late)) })
	add(counter, "late_timers_total", "Timers that fired at least 200 ms late.", func(s *mesh.Stats) int64 { return s.TimersLate })
	add(counter, "pings_void_total", "Failure detector pings whose result was ignored because this node was starved of CPU time.", func(s *mesh.Stats) int64 { return s.PingsVoid })
	add(counter, "pings_vouched_total", "Failure detector pings that this node answered on behalf of another member, because that member had just sent data over a link.", func(s *mesh.Stats) int64 { return s.PingsVouched })
	add(counter, "suspicions_total", "Times that a member did not answer this node.", func(s *mesh.Stats) int64 { return s.Suspicions })
	add(counter, "refutations_total", "Times that this node refuted a report of its own failure.", func(s *mesh.Stats) int64 { return s.Refutations })
	add(counter, "links_refused_total", "Incoming links that this node refused.", func(s *mesh.Stats) int64 { return s.LinksRefused })
	add(counter, "links_made_total", "Links established.", func(s *mesh.Stats) int64 { return s.LinksMade })
	add(counter, "links_ended_total", "Links that ended.", func(s *mesh.Stats) int64 { return s.LinksLost })
	add(counter, "dials_total", "Attempts by this node to establish a link.", func(s *mesh.Stats) int64 { return s.Dials })
	add(counter, "joins_total", "Full membership exchanges that this node requested.", func(s *mesh.Stats) int64 { return s.Joins })
	add(counter, "joins_dropped_total", "Full membership exchanges that were skipped because too many were queued.", func(s *mesh.Stats) int64 { return s.JoinsDropped })
	add(counter, "link_packets_total", "Membership packets tunneled over links, to or from members behind NAT.", func(s *mesh.Stats) int64 { return s.PacketsCarried })
	add(counter, "relayed_packets_total", "Tunneled membership packets that this node relayed for other members.", func(s *mesh.Stats) int64 { return s.PacketsPassed })
	add(counter, "stranded_packets_total", "Tunneled membership packets dropped because the link was gone or its queue was full.", func(s *mesh.Stats) int64 { return s.PacketsStranded })
	add(counter, "relayed_streams_total", "Streams relayed between two members behind NAT.", func(s *mesh.Stats) int64 { return s.Relayed })
	add(counter, "relayed_bytes_total", "Bytes of relayed streams that have ended.", func(s *mesh.Stats) int64 { return s.RelayedBytes })
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		s := m.Stats()
		for _, each := range measures {
			each.collect(ch, &s)
		}
		ch <- prometheus.MustNewConstMetric(topologies, prometheus.CounterValue, float64(t.Computations()))
	})
}
