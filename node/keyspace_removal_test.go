package node_test

import (
	"context"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A removal finishes even if the caller's context is canceled. The settings stay only while it can be undone.
func TestRemovalOutlivesItsCall(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := cluster.Start(node.Config{Name: "n", Durability: node.DurabilityFsync})
		mustPut(t, open(t, n, "ks"), "key", "", nil)
		most := int64(10)
		if _, err := n.Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{MaxKeys: &most, MaxBytes: &most, MaxValue: &most, History: new("1m")}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.Node.RemoveKeyspace(ctx, "ks"); err != nil {
			t.Error(err)
		}
		nodetest.Settle(4 * time.Minute)
		if left := inRegistry(t, n, "ks/"); len(left) > 0 {
			t.Errorf("settings left in the keyspace registry: %q", left)
		}
	})
}
