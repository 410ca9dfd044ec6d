package node_test

import (
	"context"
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
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		n := cluster.Start(node.Config{Name: "former", Server: true, BootstrapServers: []string{"former"}})
		if err := n.Node.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "locks", Mode: "strong"}); err != nil {
			t.Fatal(err)
		}
		locks, err := n.Node.Strong(ctx, "locks")
		if err == nil {
			_, err = locks.Put(ctx, "key", []byte("value"), nil)
		}
		if err == nil {
			err = n.Node.Stop(ctx)
		}
		if err != nil {
			t.Fatal(err)
		}
		n.Config.Name, n.Config.BootstrapServers = "", []string{"renamed"}
		n.Start()
		if n.Node.Name() != "former" {
			t.Fatalf("got name %s, want former", n.Node.Name())
		}
		if locks, err = n.Node.Strong(ctx, "locks"); err != nil {
			t.Fatal(err)
		}
		if e, err := locks.Get(ctx, "key", nil); err != nil || string(e.Value) != "value" {
			t.Fatalf("%q, %v", e.Value, err)
		}
	})
}
