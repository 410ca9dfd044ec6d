package node_test

import (
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// A Get on a local replica allocates nothing, even through the node's handle.
func TestLocalGetDoesNotAllocate(t *testing.T) {
	if tier.Race {
		t.Skip("the race detector allocates")
	}
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ks := open(t, startInMemory(cluster, node.Config{Name: "n"}), "ks")
		mustPut(t, ks, "key", "v", nil)
		ctx := t.Context()
		synctest.Wait() // AllocsPerRun counts the allocations of all goroutines
		if allocs := testing.AllocsPerRun(100, func() {
			if _, err := ks.Get(ctx, "key", nil); err != nil {
				t.Error(err)
			}
		}); allocs != 0 {
			t.Errorf("%v allocations", allocs)
		}
	})
}
