package node_test

import (
	"os"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// An idle node exports every series of release 0.1.0. A series that appears only with
// its first event breaks the PromQL functions increase() and absent().
func TestIdleNodeExportsReleasedSeries(t *testing.T) {
	t.Parallel()
	released := strings.Split(strings.TrimSpace(string(must(os.ReadFile("testdata/metrics-0.1.0.txt")))), "\n")[1:]
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Start(node.Config{Name: "n1"})
		mustPut(t, open(t, m, "ks"), "k", "v", nil)
		_, page := callHTTP(t, m, "GET", "/metrics", "")
		exported := make(map[string]bool)
		for line := range strings.Lines(page) {
			series, _, _ := strings.Cut(line, " ")
			exported[series] = true
		}
		var missing []string
		for _, series := range released {
			if !exported[series] {
				missing = append(missing, series)
			}
		}
		if len(missing) > 0 {
			t.Errorf("%d of %d series are missing, such as %q", len(missing), len(released), missing[:min(len(missing), 10)])
		}
	})
}
