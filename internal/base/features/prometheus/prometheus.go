//go:build !meshkv_lean && !meshkv_nometrics

// Package prometheus has aliases of the types of the Prometheus client that a node's API
// mentions. In a build without metrics they are placeholders, and the client is not imported.
package prometheus

import "github.com/prometheus/client_golang/prometheus"

// Registry is [prometheus.Registry].
type Registry = prometheus.Registry

// Collector is [prometheus.Collector].
type Collector = prometheus.Collector
