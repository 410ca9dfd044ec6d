package node_test

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// A server without a replica of the placement table asks the others in turn. Its request to the first is delayed.
func TestDelayedRemovalSparesTheNextKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 3})
		spare := c.Start(node.Config{Name: "spare", Server: true, Join: []string{all[0].JoinAddr(false)}})
		nodetest.AwaitReady(t, c.Machines()...)
		spec := client.KeyspaceSpec{Name: "st", Mode: client.StrongMode}
		if err := spare.Node.CreateKeyspace(t.Context(), spec); err != nil { // opens the connection
			t.Fatal(err)
		}
		delay := c.Net.AddFilter(func(r testnet.Route, _ int) bool { return r.From == "spare" && r.To == all[0].Name() })
		if err := spare.Node.RemoveKeyspace(within(t, time.Minute), "st"); err != nil {
			t.Fatal(err)
		}
		if err := all[1].Node.CreateKeyspace(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
		ks := open(t, all[1], "st")
		mustPut(t, ks, "k", "1", nil)
		delay.Remove()
		nodetest.Settle(10 * time.Second)
		if _, err := ks.Get(t.Context(), "k", nil); err != nil {
			t.Fatal(err)
		}
	})
}
