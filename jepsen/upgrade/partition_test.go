//go:build linux && integration

package upgrade

import (
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// A released cluster is partitioned, and every node on both sides is upgraded. When
// the partition heals, the nodes form one cluster that has every acknowledged write.
func TestUpgradeDuringPartition(t *testing.T) {
	if err := lab.Probe(); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	t.Parallel()
	for _, tc := range []struct {
		name           string
		from           release
		nodes, servers int
		long           bool
	}{
		{"with servers", v010, tier.Size(4, 5), 3, false},
		{"without servers", v010, 4, 0, true},
		{"with servers", v020, 5, 3, true},
		{"without servers", v020, 4, 0, true},
	} {
		t.Run(tc.from.name+" "+tc.name, func(t *testing.T) {
			if tc.long {
				tier.RequireLong(t)
			}
			t.Parallel()
			before, now := released[tc.from.commit].Path(t), current.Path(t)
			upgradePartitioned(startCluster(t, lab.Options{Nodes: tc.nodes, Servers: tc.servers, Binary: before}), now)
		})
	}
}

func upgradePartitioned(c *cluster, now string) {
	c.t.Helper()
	c.startWorkloads()
	var sides [2][]*lab.Node // alternate nodes, so that both sides have servers if there are any
	for i, n := range c.Nodes {
		sides[i%2] = append(sides[i%2], n)
	}
	if err := c.Switch.Partition(lab.Names(sides[0]), lab.Names(sides[1])); err != nil {
		c.t.Fatal(err)
	}
	c.awaitMembers(sides[0])
	c.awaitMembers(sides[1])
	for _, side := range sides {
		for _, n := range slices.Backward(side) {
			c.restart(n, now)
			c.awaitMembers(side)
		}
	}
	if dropped, _, err := c.Switch.Dropped(); err != nil || dropped.Packets == 0 {
		c.t.Fatalf("the partition dropped no packets: %+v, %v", dropped, err)
	}
	healed := time.Now()
	if err := c.Switch.Heal(); err != nil {
		c.t.Fatal(err)
	}
	c.awaitMembers(c.Nodes)
	c.t.Logf("one cluster %v after the end of the partition", time.Since(healed).Round(time.Millisecond))
	c.progress()
	c.checkHistories()
}
