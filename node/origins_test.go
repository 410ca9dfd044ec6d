package node_test

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A value reports the name of the node that wrote it, however often the writer or the
// serving node has restarted since.
func TestOriginOutlivesRestarts(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := cluster.Start(node.Config{Name: "a"})
		b := cluster.Start(node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		mustPut(t, open(t, a, "ks"), "a", "1", nil)
		mustPut(t, open(t, b, "ks"), "b", "1", nil)
		nodetest.Await(t, "both writes have replicated", func() bool { return value(open(t, a, "ks"), "b") == "1" && value(open(t, b, "ks"), "a") == "1" })
		b.Stop()
		for range 3 {
			a.Restart()
			for _, name := range []string{"a", "b"} {
				if e, err := open(t, a, "ks").Get(t.Context(), name, nil); err != nil || e.Origin != name {
					t.Errorf("origin of the value that %s wrote: %q, %v", name, e.Origin, err)
				}
			}
		}
	})
}
