package node_test

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

func TestCrashedVoterWithoutDiskIsReplacedSoon(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		old := d.start("a", "b", "c")
		nodetest.AwaitReady(t, old...)
		mustPut(t, openStrong(t, old[0].Node, "jobs"), "k", "v", nil)
		old[0].Crash()
		d.unlist(old[0])
		spare := d.start("d")[0]
		took := nodetest.Await(t, "d is ready", func() bool { return len(spare.Node.NotReady()) == 0 })
		if t.Logf("the spare was ready after %v", took); took > time.Minute {
			t.Error("want less than a minute")
		}
		old[1].Crash()
		awaitValue(t, openStrong(t, spare.Node, "jobs"), "k", "v")
	})
}

// A voter whose TCP is blocked answers pings, but cannot vote.
func TestIsolatedVoterIsReplaced(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		s1 := c.Form(nodetest.Shape{Servers: 3})[0]
		c.CreateStrong("locks", 3)
		addServer(c, s1, "s4", "")
		c.Net.Block(testnet.Route{From: "s3", Traffic: testnet.Streams})
		c.Net.Block(testnet.Route{To: "s3", Traffic: testnet.Streams})
		nodetest.Settle(5 * time.Minute)
		awaitReplicasAt(t, s1, "s1", "s2", "s4")
	})
}
