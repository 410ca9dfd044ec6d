package redis_test

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// DEL at a node that is still joining deletes the key that the node has just served.
func TestDelAtJoiningNode(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		ctx := t.Context()
		a := c.Start(node.Config{Name: "a", Durability: node.DurabilityMemory})
		atA := dial(t, serve(t, a, redis.Options{}))
		if err := atA.MSet(ctx, "k", "v", "ballast", strings.Repeat("x", 8000)).Err(); err != nil {
			t.Fatal(err)
		}
		c.Net.SetMTU(testnet.Route{From: "a", To: "b"}, 3000) // stalls the initial sync, but not small reads
		b := c.Start(node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}, Durability: node.DurabilityMemory})
		atB := dial(t, serve(t, b, redis.Options{}))
		nodetest.Await(t, "b serves the key", func() bool { return atB.Get(ctx, "k").Val() == "v" })
		time.AfterFunc(time.Second, c.Net.Heal)
		if n, err := atB.Del(ctx, "k").Result(); n != 1 || err != nil {
			t.Fatalf("DEL = %d, %v", n, err)
		}
		nodetest.Await(t, "the key is gone at a", func() bool { return atA.Exists(ctx, "k").Val() == 0 })
	})
}
