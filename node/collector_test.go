//go:build !meshkv_lean && !meshkv_nometrics

package node_test

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func TestCollectorInHostRegistry(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1, Configure: func(cfg *node.Config) { cfg.HTTP = "off" }})[0]
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), m.Node.Collector())
		mustPut(t, open(t, m, "data"), "k", "v", nil)
		count := func() (n int) {
			for _, family := range must(registry.Gather()) {
				if strings.HasPrefix(family.GetName(), "meshkv_") {
					n++
				}
			}
			return n
		}
		running := count()
		m.Stop()
		if stopped := count(); running < 20 || stopped != 0 {
			t.Errorf("the registry has %d of the node's metrics, and %d after Stop", running, stopped)
		}
		m.Start()
		if registry.MustRegister(m.Node.Collector()); count() == 0 {
			t.Error("the registry has no metrics of the restarted node")
		}
	})
}
