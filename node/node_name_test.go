package node_test

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node without a configured name keeps the name recorded in its data directory, and
// thus its Raft replicas, even if the host has been renamed.
func TestNameIsKeptWithTheDirectory(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, time.Minute)
		n := cluster.Start(node.Config{Name: "former", Server: true, BootstrapServers: []string{"former"}})
		if err := n.Node.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "locks", Mode: "strong"}); err != nil {
			t.Fatal(err)
		}
		mustPut(t, open(t, n, "locks"), "key", "value", nil)
		n.Stop()
		n.Config.Name, n.Config.BootstrapServers = "", []string{"renamed"}
		n.Start()
		if n.Node.Name() != "former" {
			t.Fatalf("got name %s, want former", n.Node.Name())
		}
		if e, err := openStrong(t, n.Node, "locks").Get(ctx, "key", nil); err != nil || string(e.Value) != "value" {
			t.Fatalf("%q, %v", e.Value, err)
		}
	})
}
