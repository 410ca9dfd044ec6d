//go:build !meshkv_lean && !meshkv_nometrics

package status

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/client"
)

// A historyCollector exports how far back the node's histories go.
type historyCollector struct {
	cfg      *Config
	budget   *prometheus.Desc
	measures []measure[client.HistoryReach]
}

func newHistoryCollector(cfg *Config) prometheus.Collector {
	gauge := func(name, help string, read func(*client.HistoryReach) float64) measure[client.HistoryReach] {
		return measure[client.HistoryReach]{describe(name, help, "keyspace"), prometheus.GaugeValue, read}
	}
	return &historyCollector{
		cfg:    cfg,
		budget: describe("history_budget_bytes", "Disk space that the histories of all keyspaces may take on this node. Beyond it, the oldest changes are dropped."),
		measures: []measure[client.HistoryReach]{
			gauge("history_reach_seconds", "How far back the history that this node keeps of the keyspace goes. Undo reaches as far as the best node.",
				func(r *client.HistoryReach) float64 { return max(cfg.Now().Sub(r.Since).Seconds(), 0) }),
			gauge("history_gaps", "Periods within that reach whose changes are missing from this node's history of the keyspace.",
				func(r *client.HistoryReach) float64 { return float64(r.Gaps) }),
			gauge("history_bytes", "Disk space of this node's history of the keyspace.",
				func(r *client.HistoryReach) float64 { return float64(r.Bytes) }),
		},
	}
}

func (c *historyCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.budget
	for _, m := range c.measures {
		ch <- m.desc
	}
}

func (c *historyCollector) Collect(ch chan<- prometheus.Metric) {
	ch <- prometheus.MustNewConstMetric(c.budget, prometheus.GaugeValue, float64(c.cfg.History.Budget()))
	// While a keyspace is replaced by a new generation, it briefly has two histories.
	for _, r := range slices.CompactFunc(c.cfg.History.Reaches(), func(a, b client.HistoryReach) bool { return a.Keyspace == b.Keyspace }) {
		for _, m := range c.measures {
			m.collect(ch, &r, r.Keyspace)
		}
	}
}
