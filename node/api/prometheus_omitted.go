//go:build meshkv_lean || meshkv_nometrics

package api

import (
	"fmt"
	"net/http"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/internal/base/features/prometheus"
)

func (*metrics) export(*prometheus.Registry) *prometheus.Registry { return nil }

func register(*prometheus.Registry, []prometheus.Collector) error { return nil }

func (s *Server) serveMetrics(w http.ResponseWriter, _ *http.Request) {
	s.fail(w, fmt.Errorf("%w: %w", client.ErrBadRequest, features.Missing("metrics", "meshkv_nometrics")))
}
