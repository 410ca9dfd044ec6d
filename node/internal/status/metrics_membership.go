//go:build !meshkv_lean && !meshkv_nometrics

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
	add(gauge, "late", "1 while this node is starved of CPU time, and therefore waits longer before it marks silent members as failed.",
		func(s *mesh.Stats) int64 { return int64(oneIf(s.Late)) })
	add(counter, "late_timers_total", "Timers that fired at least 200 ms late.", func(s *mesh.Stats) int64 { return s.TimersLate })
	add(counter, "pings_void_total", "Failure detector pings whose result was ignored because this node was starved of CPU time.", func(s *mesh.Stats) int64 { return s.PingsVoid })
	add(counter, "pings_vouched_total", "Failure detection pings that this node answered on behalf of another member. This node had just received data from that member, and so knew that the member was alive. Nodes do this only in clusters of 18 or more.", func(s *mesh.Stats) int64 { return s.PingsVouched })
	add(counter, "suspicions_total", "Times that a member did not answer this node's ping. Missed answers are not counted while this node is starved of CPU time.", func(s *mesh.Stats) int64 { return s.Suspicions })
	add(counter, "refutations_total", "Times that this node refuted a report that it was suspect or failed. A rising count means that the node answers pings too slowly.", func(s *mesh.Stats) int64 { return s.Refutations })
	add(counter, "links_refused_total", "Incoming peer connections that the node refused, for example because it had reached its limit of 256 connections.", func(s *mesh.Stats) int64 { return s.LinksRefused })
	add(counter, "links_made_total", "Links that were established, whether incoming or outgoing.", func(s *mesh.Stats) int64 { return s.LinksMade })
	add(counter, "links_ended_total", "Links that ended.", func(s *mesh.Stats) int64 { return s.LinksLost })
	add(counter, "dials_total", "Attempts to connect to a peer. At most 256 attempts run at a time.", func(s *mesh.Stats) int64 { return s.Dials })
	add(counter, "joins_total", "Times that this node asked a peer to exchange the full member list. The node runs one exchange at a time. It starts at most 8 exchanges per second with peers that are already connected.", func(s *mesh.Stats) int64 { return s.Joins })
	add(counter, "joins_dropped_total", "Exchanges of the member list that were skipped because 64 exchanges were already queued.", func(s *mesh.Stats) int64 { return s.JoinsDropped })
	add(counter, "link_packets_total", "Membership packets tunneled over links, to or from members behind NAT or a gateway.", func(s *mesh.Stats) int64 { return s.PacketsCarried })
	add(counter, "relayed_packets_total", "Membership packets that this node relayed for other members, to or from a member behind NAT, or as their gateway.", func(s *mesh.Stats) int64 { return s.PacketsPassed })
	add(counter, "stranded_packets_total", "Membership packets that could not be tunneled over a link, because the link was closed or already had 32 packets queued.", func(s *mesh.Stats) int64 { return s.PacketsStranded })
	add(counter, "relayed_streams_total", "Streams that this node relayed between two members behind NAT, or as a gateway.", func(s *mesh.Stats) int64 { return s.Relayed })
	add(counter, "relayed_bytes_total", "Bytes of relayed streams that have ended.", func(s *mesh.Stats) int64 { return s.RelayedBytes })
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		s := m.Stats()
		for _, each := range measures {
			each.collect(ch, &s)
		}
		ch <- prometheus.MustNewConstMetric(topologies, prometheus.CounterValue, float64(t.Computations()))
	})
}
