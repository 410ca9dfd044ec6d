//go:build !meshkv_lean && !meshkv_nometrics

package status

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/client"
)

// newNodeCollector exports the node's readiness, links, members, memory and storage.
func newNodeCollector(cfg MetricsConfig) prometheus.Collector {
	perLink, storage := linkMeasures(), storageMeasures()
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		gauge := func(d *prometheus.Desc, v float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
		}
		links, clock := cfg.Status.Links(cfg.Replicas.Keyspaces())
		gauge(describe("links", "Established connections to peers (links)."), float64(len(links)))
		gauge(describe("clock_offset_seconds", "How far the median peer's clock is ahead of this node's."), clock.Offset.Seconds())
		linkBytes := describe("link_bytes", "Bytes transferred over the current link to a peer.", "peer", "direction")
		seen := make(map[string]bool, len(links)) // a restarting peer may briefly have two links
		for i := range links {
			if l := &links[i]; !seen[l.Peer] {
				seen[l.Peer] = true
				gauge(linkBytes, float64(l.SentBytes), l.Peer, "sent")
				gauge(linkBytes, float64(l.RecvBytes), l.Peer, "received")
				for _, m := range perLink {
					m.collect(ch, l, l.Peer)
				}
			}
		}

		byStatus := map[client.MemberStatus]int{client.MemberAlive: 0, client.MemberSuspect: 0, client.MemberFailed: 0, client.MemberLeft: 0}
		for _, m := range cfg.Status.Members() {
			byStatus[m.Status]++
		}
		members := describe("members", "Number of cluster members with each status. Alert if any member is failed.", "status")
		for status, n := range byStatus {
			gauge(members, float64(n), string(status))
		}

		gauge(describe("ready", "1 if the node is ready. Alert on 0."), oneIf(len(cfg.Status.NotReady()) == 0))
		gauge(describe("disposable", "1 if the node is disposable, so that its disappearance needs no alert."), oneIf(cfg.Status.cfg.Directory.View().Member(cfg.Status.cfg.Name).Disposable()))
		gauge(describe("warnings", "Number of warnings that need an operator's attention. Alert if it stays above 0."), float64(len(cfg.Status.Warnings())))
		gauge(describe("sealing_stalled_keyspaces", "Keyspaces with the warning sealing_stalled, whose version vectors keep growing. Only one member reports each keyspace, so sum over the nodes."), float64(cfg.Status.cfg.Sealer.Stalled()))
		batch, maxBatch := cfg.Status.cfg.Sealer.Batch()
		gauge(describe("sealing_batch", "Version vector entries of stopped nodes that are being garbage-collected at once, in the keyspace with the most. The node warns at 80% of meshkv_sealing_batch_max."), float64(batch))
		gauge(describe("sealing_batch_max", "Version vector entries of a keyspace that can be garbage-collected at once."), float64(maxBatch))
		absent, maxAbsent := cfg.Status.cfg.Sealer.Absent()
		gauge(describe("absences", "Failed members whose time of failure must be recorded, so that they are reaped despite restarts. The node warns at 80% of meshkv_absences_max."), float64(absent))
		gauge(describe("absences_max", "Failed members whose time of failure can be recorded."), float64(maxAbsent))
		gauge(describe("memory_bytes", "Memory that the process uses, excluding garbage."), float64(cfg.Capacity.Memory.InUse()))
		gauge(describe("memory_max_bytes", "The max-memory limit, or 0 if there is none. Alert if meshkv_memory_bytes approaches 75% of it."), float64(cfg.Capacity.Memory.Limit()))
		open := describe("connections_open", "Inbound connections that count toward a limit: clients, peers, gateway, socket, the busiest port, or the busiest client address. The node warns at 80%.", "limit")
		most := describe("connections_max", "Inbound connections that a limit allows.", "limit")
		for _, l := range cfg.Status.connectionLimits() {
			gauge(open, float64(l.Open), l.name)
			gauge(most, float64(l.Max), l.name)
		}
		if st, ok := cfg.Status.Storage(); ok {
			for _, m := range storage {
				m.collect(ch, &st)
			}
		}
		drops := describe("drops_total", "Frames, records and requests that this node discarded, by reason. Drops within a keyspace are counted separately.", "reason")
		for reason, n := range cfg.Status.Drops() {
			ch <- prometheus.MustNewConstMetric(drops, prometheus.CounterValue, float64(n), reason)
		}
	})
}

func linkMeasures() (all []measure[client.LinkStatus]) {
	add := func(name, help string, read func(*client.LinkStatus) float64) {
		all = append(all, measure[client.LinkStatus]{describe(name, help, "peer"), prometheus.GaugeValue, read})
	}
	add("link_rtt_seconds", "Smoothed round-trip time of a link; 0 until it is known.", func(l *client.LinkStatus) float64 { return l.RTT.Seconds() })
	add("link_queued_ops", "Write operations (ops) waiting to be sent to a peer, summed over all keyspaces.", func(l *client.LinkStatus) float64 { return float64(l.Queued) })
	add("link_queued_bytes", "Bytes queued on a link, over all keyspaces.", func(l *client.LinkStatus) float64 { return float64(l.QueuedBytes) })
	return all
}

func storageMeasures() (all []measure[client.StorageStatus]) {
	add := func(kind prometheus.ValueType, name, help string, read func(*client.StorageStatus) float64) {
		all = append(all, measure[client.StorageStatus]{describe(name, help), kind, read})
	}
	add(prometheus.GaugeValue, "store_bytes", "Size of the store's files.", func(s *client.StorageStatus) float64 { return float64(s.Bytes) })
	add(prometheus.GaugeValue, "store_backlog_bytes", "Bytes of accepted changes that are not on disk yet.", func(s *client.StorageStatus) float64 { return float64(s.Backlog) })
	add(prometheus.GaugeValue, "store_lag_seconds", "Age of the oldest change that is not on disk yet. Alert above a few seconds.", func(s *client.StorageStatus) float64 { return s.Lag.Seconds() })
	add(prometheus.CounterValue, "store_commits_total", "Batches of changes that the store has committed to disk.", func(s *client.StorageStatus) float64 { return float64(s.Commits) })
	return all
}
