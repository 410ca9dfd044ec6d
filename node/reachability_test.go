package node_test

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// The nodes of a large cluster that has just started list a crashed member as suspect for
// about 20 s. They must not blame a firewall meanwhile.
func TestCrashIsNotReportedAsFirewall(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: overlay.MaxComplete + 3})
		all[1].Crash()
		for second := range 25 {
			nodetest.Settle(time.Second)
			for _, m := range all[2:] {
				if hasWarningWith(m, "no link to") {
					t.Fatalf("after %d s, %s warns: %q", second, m.Name(), m.Node.Warnings())
				}
			}
		}
	})
}

// A member whose TCP is blocked counts as failed, but the cure is to open a port, not to start it.
func TestIsolatedMemberIsReportedAsFirewall(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 3})
		c.Net.Block(testnet.Route{From: "a3", Traffic: testnet.Streams})
		c.Net.Block(testnet.Route{To: "a3", Traffic: testnet.Streams})
		nodetest.Settle(time.Minute)
		if !hasWarningWith(all[0], "though it answers pings") {
			t.Errorf("a1 warns of %q, want the missing link to a3", all[0].Node.Warnings())
		}
	})
}
