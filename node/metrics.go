//go:build !meshkv_lean && !meshkv_nometrics

package node

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/internal/status"
)

// newMetricsRegistry returns the registry behind /metrics.
func (n *Node) newMetricsRegistry() (*prometheus.Registry, error) {
	registry, err := status.NewMetrics(status.MetricsConfig{
		Version:  Version(),
		Status:   n.status,
		Mesh:     n.mesh,
		Topology: n.topology,
		Replicas: n.replicas,
		Strong:   n.strong,
		Health:   n.health,
		Capacity: n.capacity,
		Vault:    n.credentials.Vault(),
	})
	if err != nil {
		return nil, err
	}
	holds := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "meshkv_holds", Help: "Services and keys that this node holds for running processes.",
	}, func() float64 { return float64(n.holds.Len()) })
	return registry, errors.Join(registry.Register(n.services), registry.Register(holds))
}

// metricsText returns the node's metrics in Prometheus's text format.
func (n *Node) metricsText() ([]byte, error) {
	if n.serve.registry == nil {
		return nil, fmt.Errorf("%w: this node serves no API, and has no metrics; enable its HTTP address to collect them", client.ErrBadRequest)
	}
	var b bytes.Buffer
	families, err := n.serve.registry.Gather()
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(&b, f); err != nil {
			return nil, err
		}
	}
	return b.Bytes(), err
}
