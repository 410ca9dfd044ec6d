package node_test

import (
	"context"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// Removing a keyspace deletes its settings even if the caller's context is canceled.
func TestRemovalOutlivesItsCall(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := cluster.Start(node.Config{Name: "n", Durability: node.DurabilityFsync})
		mustPut(t, open(t, n, "ks"), "key", "", nil)
		most := int64(10)
		if _, err := n.Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{MaxKeys: &most, MaxBytes: &most, MaxValue: &most}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.Node.RemoveKeyspace(ctx, "ks"); err != nil {
			t.Error(err)
		}
		if left := inRegistry(t, n, "ks/"); len(left) > 0 {
			t.Errorf("settings left in the keyspace registry: %q", left)
		}
	})
}
