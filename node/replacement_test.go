package node_test

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// The placement table can list a new server before the leaving server reaches it.
func TestLeaveWaitsForNewReplacement(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		servers := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("locks", 3)
		old := servers[2]
		if must(old.Node.StrongInfo(t.Context(), "_system")).Leader == old.Name() {
			old = servers[1]
		}
		replacement := c.NewMachine(node.Config{Name: "new", Server: true, Join: []string{servers[0].JoinAddr(true)}})
		c.Net.Cut(old.Name(), "new")
		replacement.Start()
		if err := replacement.Node.WaitReady(within(t, time.Minute)); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(time.Second)
		time.AfterFunc(2*time.Second, func() { c.Net.Reconnect(old.Name(), "new") })
		if err := old.Node.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		nodetest.AwaitVoters(t, "locks", 3, servers[0], replacement)
	})
}
