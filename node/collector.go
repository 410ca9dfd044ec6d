//go:build !meshkv_lean && !meshkv_nometrics

package node

import (
	"fmt"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// Collector returns the node's metrics for the application's own Prometheus registry. It works
// even if the API is off, and collects nothing once the node stops, so it need not be unregistered.
// It omits the metrics of the Go runtime and the process, which most registries have already,
// and those of API requests.
//
// To register several nodes in one registry, give each a label with [prometheus.WrapRegistererWith].
func (n *Node) Collector() prometheus.Collector {
	registry, err := n.newMetricsRegistry()
	if err != nil {
		panic(fmt.Sprint("the node's metrics conflict with each other: ", err))
	}
	registry.Unregister(collectors.NewGoCollector())
	registry.Unregister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	c := &runningCollector{stopC: n.end.stopC}
	c.registry.Store(registry)
	return c
}

// A runningCollector is an unchecked collector, because a node's set of metrics changes with
// its keyspaces.
type runningCollector struct {
	stopC    <-chan struct{}
	registry atomic.Pointer[prometheus.Registry] // cleared after the stop, so that the node's memory is freed
}

func (*runningCollector) Describe(chan<- *prometheus.Desc) {}

func (c *runningCollector) Collect(ch chan<- prometheus.Metric) {
	if registry := c.registry.Load(); !wait.Closed(c.stopC) {
		registry.Collect(ch)
	} else {
		c.registry.Store(nil)
	}
}
