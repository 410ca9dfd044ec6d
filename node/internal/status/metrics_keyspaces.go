//go:build !meshkv_lean && !meshkv_nometrics

package status

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

// A keyspaceSample is a snapshot of the statistics of one keyspace.
type keyspaceSample struct {
	status client.KeyspaceStatus
	stats  gossip.Stats
}

// MaxDetailedKeyspaces is how many keyspaces export all their series. The others export only sizes,
// queues and alarms, which limits the size of a scrape.
const MaxDetailedKeyspaces = 256

// A keyspaceMeasure is a metric that has one series for each keyspace.
type keyspaceMeasure struct {
	measure[keyspaceSample]
	detail bool // exported for at most MaxDetailedKeyspaces keyspaces
}

// A keyspaceCollector exports the metrics of the local replicas of eventual keyspaces.
type keyspaceCollector struct {
	measures []keyspaceMeasure
	// Descriptors of the metrics that do not fit keyspaceMeasure, because they have a
	// second label or are histograms. They are created once rather than per keyspace.
	messages, sessions, sessionBytes, keyspaceDrops, refused, roles, lag, originP50, originP99 *prometheus.Desc

	mu       sync.Mutex      // protects detailed
	detailed map[string]bool // the keyspaces that export all their series
}

func newKeyspaceCollector(set *replicas.Set) prometheus.Collector {
	c := &keyspaceCollector{
		measures:      keyspaceMeasures(),
		messages:      describe("messages_received_total", "Replication messages received from peers, by kind: op and batch carry writes; ihave, graft and prune maintain the broadcast trees; summary, round, busy and abort belong to anti-entropy; the others are hello, choke, behind, beacon, ack_request and acks. A kind appears with its first message.", "keyspace", "kind"),
		sessions:      describe("sessions_total", "Completed anti-entropy rounds, by outcome.", "keyspace", "outcome"),
		sessionBytes:  describe("session_bytes_total", "Bytes transferred in anti-entropy rounds.", "keyspace", "direction"),
		keyspaceDrops: describe("keyspace_drops_total", "Items that this node discarded while processing a keyspace, by reason.", "keyspace", "reason"),
		refused:       describe("refused_writes_total", "Client writes that this node rejected because of the keyspace's settings. The reasons are frozen, too_large, invalid (the value violates the schema), max_keys, max_bytes and rate.", "keyspace", "reason"),
		roles:         describe("keyspace_links", "Links to peers that replicate the keyspace, by the link's role in the gossip topology.", "keyspace", "role"),
		lag:           describe("op_lag_seconds", "Histogram of the replication lag: the time from a write to its arrival at this node. It includes any offset between the two nodes' clocks.", "keyspace"),
		originP50:     describe("origin_lag_p50_seconds", "Median replication lag of the writes from one node (the origin) over the last 5 minutes. Exported for the 20 origins with the highest lag.", "keyspace", "origin"),
		originP99:     describe("origin_lag_p99_seconds", "99th percentile of the replication lag of the writes from one node (the origin) over the last 5 minutes. Exported for the 20 origins with the highest lag.", "keyspace", "origin"),
	}
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) { c.collectKeyspaces(ch, set.Keyspaces()) })
}

func keyspaceMeasures() (all []keyspaceMeasure) {
	with := func(detail bool) func(kind prometheus.ValueType, name, help string, read func(*keyspaceSample) float64) {
		return func(kind prometheus.ValueType, name, help string, read func(*keyspaceSample) float64) {
			all = append(all, keyspaceMeasure{measure[keyspaceSample]{describe(name, help, "keyspace"), kind, read}, detail})
		}
	}
	add, detail := with(false), with(true)
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue

	add(gauge, "keys", "Keys that are visible to readers of the keyspace.", func(s *keyspaceSample) float64 { return float64(s.status.Keys) })
	add(gauge, "cells", "Stored values (cells). This includes values that a normal read does not return, such as older concurrent values (siblings) and the ephemeral keys of failed nodes.", func(s *keyspaceSample) float64 { return float64(s.status.Cells) })
	add(gauge, "conflicts", "Keys that have concurrent values, of which reads return only the newest. \"meshkv ls KS --conflicts\" lists them.", func(s *keyspaceSample) float64 { return float64(s.status.Conflicts) })
	add(gauge, "cell_bytes", "Total size of the stored keys and values, including those that reads do not return.", func(s *keyspaceSample) float64 { return float64(s.status.Bytes) })
	detail(gauge, "clock_entries", "Writers in the keyspace's version vector. Each run of a node (an incarnation) is a separate writer.", func(s *keyspaceSample) float64 { return float64(s.status.ClockEntries) })
	detail(gauge, "clock_closed", "Writers in the keyspace's version vector that have stopped permanently.", func(s *keyspaceSample) float64 { return float64(s.status.ClockClosed) })
	detail(gauge, "clock_sealed", "Writers that have stopped permanently and whose final set of writes all members have agreed on.", func(s *keyspaceSample) float64 { return float64(s.status.ClockSealed) })
	add(counter, "rejected_cells_total", "Values that were discarded because the node that stored them was offline for more than 30 days.", func(s *keyspaceSample) float64 { return float64(s.status.Rejected) })
	detail(gauge, "pending_deaths", "Deletes that arrived before the write that they delete, and are waiting for that write.", func(s *keyspaceSample) float64 { return float64(s.status.Pending) })
	add(counter, "invalid_values_total", "Values that arrived from other nodes and violate the keyspace's max_value or schema setting. The node stores these values anyway, because it never rejects replicated writes.", func(s *keyspaceSample) float64 { return float64(s.status.Invalid) })
	add(gauge, "watchers", "Open watches.", func(s *keyspaceSample) float64 { return float64(s.status.Watchers) })

	detail(counter, "ops_issued_total", "Writes (ops) made at this node, including the node's own deletions of expired values.", func(s *keyspaceSample) float64 { return float64(s.stats.OpsIssued) })
	detail(counter, "ops_received_total", "Write operations (ops) received from peers.", func(s *keyspaceSample) float64 { return float64(s.stats.OpsReceived) })
	detail(counter, "ops_duplicate_total", "Write operations (ops) received from peers that this node already had.", func(s *keyspaceSample) float64 { return float64(s.stats.OpsDuplicate) })
	detail(counter, "ops_sent_total", "Write operations (ops) sent to peers, summed over all links.", func(s *keyspaceSample) float64 { return float64(s.stats.OpsSent) })
	detail(counter, "ops_grafted_total", "Write operations (ops) sent because a peer asked for them.", func(s *keyspaceSample) float64 { return float64(s.stats.OpsGrafted) })
	detail(counter, "ops_coalesced_total", "Write operations (ops) that a newer op replaced while they were waiting to be sent.", func(s *keyspaceSample) float64 { return float64(s.stats.OpsCoalesced) })
	detail(counter, "ops_early_total", "Write operations (ops) that had to be buffered until the writes that they depend on arrived. Only keyspaces with causal order buffer writes.", func(s *keyspaceSample) float64 { return float64(s.stats.OpsEarly) })
	detail(gauge, "early_ops", "Write operations (ops) that are currently buffered until the writes that they depend on arrive.", func(s *keyspaceSample) float64 { return float64(s.stats.EarlyOps) })
	add(counter, "early_dropped_total", "In a keyspace with causal order, the node buffers writes that arrive before their dependencies. This metric counts the writes that it dropped because the buffer was full. Anti-entropy delivers the dropped writes later.", func(s *keyspaceSample) float64 { return float64(s.stats.DropEarly) })
	detail(gauge, "aside_cells", "Values that anti-entropy delivered before the writes that they depend on. In a keyspace with causal order, reads do not return these values until those writes arrive.", func(s *keyspaceSample) float64 { return float64(s.stats.CellsAside) })
	add(counter, "clock_far_ahead_total", "Received writes whose timestamp was more than 5s ahead of this node's clock.", func(s *keyspaceSample) float64 { return float64(s.stats.OpsFarAhead) })
	detail(counter, "keyspace_sent_bytes_total", "Bytes sent to peers to replicate the keyspace.", func(s *keyspaceSample) float64 { return float64(s.stats.BytesSent) })
	detail(counter, "keyspace_sent_frames_total", "Frames sent to peers to replicate the keyspace.", func(s *keyspaceSample) float64 { return float64(s.stats.FramesSent) })
	detail(counter, "other_zones_sent_ops_total", "Write operations (ops) sent to nodes in other zones.", func(s *keyspaceSample) float64 { return float64(s.stats.OpsSentFar) })
	detail(counter, "other_zones_sent_bytes_total", "Bytes of replication messages sent to nodes in other zones, excluding TCP and TLS headers.", func(s *keyspaceSample) float64 { return float64(s.stats.BytesSentFar) })
	detail(counter, "keyspace_received_bytes_total", "Bytes received from peers to replicate the keyspace.", func(s *keyspaceSample) float64 { return float64(s.stats.BytesReceived) })
	detail(counter, "beacons_received_total", "Beacons received. A beacon is a timestamp that a writer sends periodically to measure replication lag, except in a sparse topology.", func(s *keyspaceSample) float64 { return float64(s.stats.BeaconsReceived) })

	add(gauge, "queued_ops", "Write operations (ops) waiting to be sent to peers, summed over all links.", func(s *keyspaceSample) float64 { return float64(s.stats.QueuedOps) })
	add(gauge, "queued_bytes", "Bytes waiting to be sent, over all links.", func(s *keyspaceSample) float64 { return float64(s.stats.QueuedBytes) })
	detail(gauge, "recent_bytes", "Bytes of recent writes that are kept in memory in case a peer needs them again.", func(s *keyspaceSample) float64 { return float64(s.stats.RingBytes) })
	add(gauge, "links_behind", "Links whose send queue overflowed and that are waiting for anti-entropy.", func(s *keyspaceSample) float64 { return float64(s.stats.LinksBehind) })
	add(counter, "queue_overflows_total", "Send queues that overflowed. Anti-entropy repairs each overflow.", func(s *keyspaceSample) float64 { return float64(s.stats.Overflows) })

	add(gauge, "choked", "1 while this node asks its peers to pause sending writes (backpressure).", func(s *keyspaceSample) float64 { return float64(s.stats.Choked) })
	add(gauge, "links_choked", "Links whose peer has asked this node to pause sending writes (backpressure).", func(s *keyspaceSample) float64 { return float64(s.stats.LinksChoked) })
	detail(gauge, "tree_eager_links", "Links over which the node pushes whole ops (Plumtree's eager links). Each writing node has its own broadcast tree, and a link counts once for each tree that uses it.", func(s *keyspaceSample) float64 { return float64(s.stats.LinksEager) })
	detail(gauge, "tree_lazy_links", "Links over which the node only announces ops, and sends them if the peer asks (Plumtree's lazy links). A link counts once for each writing node's broadcast tree.", func(s *keyspaceSample) float64 { return float64(s.stats.LinksLazy) })
	detail(counter, "prunes_sent_total", "Links pruned from a broadcast tree because they delivered duplicate ops.", func(s *keyspaceSample) float64 { return float64(s.stats.PrunesSent) })

	add(gauge, "sessions", "Anti-entropy rounds in progress.", func(s *keyspaceSample) float64 { return float64(s.stats.Sessions) })
	detail(counter, "sessions_busy_total", "Anti-entropy rounds that a busy peer refused.", func(s *keyspaceSample) float64 { return float64(s.stats.BusyReceived) })
	detail(counter, "session_cells_total", "Values received in anti-entropy rounds.", func(s *keyspaceSample) float64 { return float64(s.stats.CellsProvided) })
	add(counter, "session_dropped_cells_total", "Values that this node deleted in anti-entropy rounds, because the peer had already deleted them.", func(s *keyspaceSample) float64 { return float64(s.stats.CellsDropped) })
	add(gauge, "fuse_held_cells", "Values whose deletion is on hold. When an anti-entropy round would delete a large part of the keyspace, the node keeps the values until a second round finds that the same values must be deleted.", func(s *keyspaceSample) float64 { return float64(s.status.FuseHeld) })
	detail(counter, "summaries_unequal_total", "Times that a peer's summary (its Merkle root hashes) differed from this node's.", func(s *keyspaceSample) float64 { return float64(s.stats.SummariesUnequal) })
	add(gauge, "unequal_peers", "Peers whose Merkle root hashes differed from this node's in at least the last two comparisons. Such differences are normal during continuous writes.", func(s *keyspaceSample) float64 { return float64(s.status.Unequal) })
	add(gauge, "diverged_peers", "Peers whose data differs for a reason other than lag. Alert if not 0.", func(s *keyspaceSample) float64 { return float64(len(s.status.Divergences)) })
	add(counter, "divergence_alarms_total", "Times that a peer's data was found to differ for a reason other than replication lag.", func(s *keyspaceSample) float64 { return float64(s.stats.DivergenceAlarms) })
	add(gauge, "bootstrap_done_cells", "Values received so far in the initial sync; 0 once the sync is complete.", func(s *keyspaceSample) float64 { return whileBootstrapping(s, s.status.Bootstrap.Done) })
	add(gauge, "bootstrap_expected_cells", "Values that the initial sync is expected to transfer, based on how many the source peer stores; 0 once the sync is complete.", func(s *keyspaceSample) float64 { return whileBootstrapping(s, s.status.Bootstrap.Total) })
	detail(counter, "scrubs_total", "Times that the keyspace's Merkle trees were verified against the stored values.", func(s *keyspaceSample) float64 { return float64(s.status.Scrub.Runs) })
	add(counter, "scrub_differences_total", "Merkle tree hashes that did not match the data and were repaired. This indicates a bug or faulty memory. Alert on any increase.", func(s *keyspaceSample) float64 { return float64(s.status.Scrub.Differences) })
	add(gauge, "damaged", "1 if a value that the Merkle tree covers is missing from memory. Alert on 1.", func(s *keyspaceSample) float64 { return float64(s.stats.Damaged) })
	return all
}

// whileBootstrapping returns the given number of values (cells) while the replica is in
// its initial sync, and 0 otherwise.
func whileBootstrapping(s *keyspaceSample, cells int) float64 {
	if !s.status.Bootstrap.Running {
		return 0
	}
	return float64(cells)
}

func (c *keyspaceCollector) collectKeyspaces(ch chan<- prometheus.Metric, all []*keyspace.Keyspace) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// A keyspace that already exports all its series keeps doing so for as long as it
	// exists. Otherwise its series would appear and disappear between scrapes.
	retained := make(map[string]bool, len(c.detailed))
	for _, ks := range all {
		if c.detailed[ks.Name()] {
			retained[ks.Name()] = true
		}
	}
	c.detailed = retained
	for _, ks := range all {
		if len(c.detailed) < MaxDetailedKeyspaces {
			c.detailed[ks.Name()] = true
		}
		c.collectKeyspace(ch, ks, c.detailed[ks.Name()])
	}
}

// roles lists the roles that a link can have in a keyspace's topology.
var roles = [...]gossip.Role{gossip.RoleDirect, gossip.RoleTree, gossip.RoleQuiet, gossip.RoleBridge, gossip.RoleReserve}

func (c *keyspaceCollector) collectKeyspace(ch chan<- prometheus.Metric, ks *keyspace.Keyspace, detailed bool) {
	sample := keyspaceSample{status: ks.Status(), stats: ks.Stats()}
	name, st, s := ks.Name(), &sample.status, &sample.stats
	for _, m := range c.measures {
		if !m.detail || detailed {
			m.collect(ch, &sample, name)
		}
	}
	counts := func(d *prometheus.Desc, v int64, label string) {
		if v != 0 || detailed {
			ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), name, label)
		}
	}
	for reason, k := range st.Drops {
		counts(c.keyspaceDrops, int64(k), reason)
	}
	for reason, k := range st.Refused {
		counts(c.refused, int64(k), reason)
	}
	if !detailed {
		return
	}
	for i, kind := range gossip.MessageKinds {
		if s.Messages[i] > 0 {
			counts(c.messages, s.Messages[i], kind)
		}
	}
	counts(c.sessions, s.SessionsDone, "done")
	counts(c.sessions, s.SessionsAborted, "aborted")
	counts(c.sessions, s.SessionsAbortedByPeer, "aborted_by_peer")
	counts(c.sessions, s.SessionsTimedOut, "timed_out")
	counts(c.sessions, s.SessionsLost, "lost")
	counts(c.sessions, s.SponsorsLeft, "too_slow")
	counts(c.sessionBytes, s.SessionBytesSent, "sent")
	counts(c.sessionBytes, s.SessionBytesReceived, "received")
	links := make(map[gossip.Role]int)
	for _, l := range ks.Links() {
		links[l.Role]++
	}
	for _, role := range roles {
		ch <- prometheus.MustNewConstMetric(c.roles, prometheus.GaugeValue, float64(links[role]), name, role.String())
	}

	// Prometheus histogram buckets are cumulative.
	buckets := make(map[float64]uint64, gossip.LagBuckets)
	var seen uint64
	for i := range gossip.LagBuckets - 1 {
		seen += uint64(s.Lag[i])
		buckets[gossip.Lag(i).Seconds()] = seen
	}
	seen += uint64(s.Lag[gossip.LagBuckets-1])
	ch <- prometheus.MustNewConstHistogram(c.lag, seen, float64(s.LagSumMs)/1e3, buckets, name)
	for _, o := range st.Origins {
		ch <- prometheus.MustNewConstMetric(c.originP50, prometheus.GaugeValue, o.P50.Seconds(), name, o.Name)
		ch <- prometheus.MustNewConstMetric(c.originP99, prometheus.GaugeValue, o.P99.Seconds(), name, o.Name)
	}
}
