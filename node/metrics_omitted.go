//go:build meshkv_lean || meshkv_nometrics

package node

import (
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/internal/base/features/prometheus"
)

func (*Node) newMetricsRegistry() (*prometheus.Registry, error) { return nil, nil }

func (*Node) metricsText() ([]byte, error) {
	return nil, fmt.Errorf("%w: %w", client.ErrBadRequest, features.Missing("metrics", "meshkv_nometrics"))
}
