//go:build !meshkv_lean && !meshkv_nometrics

package status

import (
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/node/internal/capacity"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/strongadmin"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/trust/vault"
)

// MetricsConfig holds the components from which the collectors read.
type MetricsConfig struct {
	Version  string // version of the binary
	Status   *Reporter
	Mesh     *mesh.Mesh
	Topology *peers.Topology
	Replicas *replicas.Set
	Strong   *strongspace.Manager
	Health   *strongadmin.HealthMonitor
	Capacity *capacity.Monitor
	Vault    *vault.Vault // nil if the node is not secured
}

// NewMetrics returns a registry with the metrics of the node, the process and the Go runtime.
func NewMetrics(cfg MetricsConfig) (*prometheus.Registry, error) {
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "meshkv_build_info", Help: "Always 1. The labels identify the build.",
		ConstLabels: prometheus.Labels{"version": cfg.Version, "goversion": runtime.Version()},
	})
	build.Set(1)
	all := []prometheus.Collector{
		newNodeCollector(cfg),
		newKeyspaceCollector(cfg.Replicas),
		newHistoryCollector(&cfg.Status.cfg),
		newStrongCollector(cfg.Strong, cfg.Health),
		newMembershipCollector(cfg.Mesh, cfg.Topology),
		build,
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	}
	if cfg.Vault != nil {
		all = append(all, newSecurityCollector(cfg.Mesh, cfg.Vault))
	}
	reg := prometheus.NewRegistry()
	for _, c := range all {
		if err := reg.Register(c); err != nil {
			return nil, err
		}
	}
	return reg, nil
}

// A measure is a metric whose value is read from a T at scrape time.
type measure[T any] struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	read func(*T) float64
}

func (m measure[T]) collect(ch chan<- prometheus.Metric, from *T, labels ...string) {
	ch <- prometheus.MustNewConstMetric(m.desc, m.kind, m.read(from), labels...)
}

// describe returns the descriptor of the metric meshkv_<name>.
func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("meshkv_"+name, help, labels, nil)
}

// oneIf returns 1 if b is true, and otherwise 0.
func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
