package node_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node that was down while a keyspace was removed does not resurrect the data on its
// disk. A new keyspace of the same name replicates normally.
func TestRemovedKeyspaceStaysRemoved(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		third := cluster.Start(node.Config{Name: "n3", Join: []string{nodes[0].Node.MeshAddr()}})
		mustPut(t, open(t, third, "ks"), "old", "1", nil)
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		third.Stop()
		mustRemove(t, nodes[0].Node, "ks")
		nodetest.Await(t, "both running nodes have dropped the keyspace", func() bool { return !holds(t, nodes[0], "ks") && !holds(t, nodes[1], "ks") })
		third.Start()
		nodetest.Await(t, "the restarted node has dropped the keyspace", func() bool { return !holds(t, third, "ks") })
		if holds(t, nodes[0], "ks") || holds(t, nodes[1], "ks") {
			t.Error("the keyspace came back")
		}
		mustPut(t, open(t, nodes[1], "ks"), "new", "2", nil)
		for _, n := range []*nodetest.Machine{nodes[0], nodes[1], third} {
			nodetest.Await(t, "the new keyspace has replicated", func() bool { return value(open(t, n, "ks"), "new") == "2" })
			if v := value(open(t, n, "ks"), "old"); v != "error: not found" {
				t.Errorf("%s: old = %s", n.Name(), v)
			}
		}
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
	})
}

func TestJoinAndLeave(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		mustPut(t, open(t, nodes[0], "ks"), "k", "1", nil)
		nodetest.AwaitConverged(t, "ks", nodes...)
		third := cluster.Start(node.Config{Name: "n3", Join: []string{nodes[0].Node.MeshAddr()}, Keyspaces: []string{"other"}})
		mustJoin(t, third, "ks")
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		mustPut(t, open(t, third, "ks"), "mine", "2", nil)
		leave := func() {
			t.Helper()
			if err := tryLeave(t, third, 2*time.Minute); err != nil {
				t.Fatal(err)
			}
		}
		leave()
		if holds(t, third, "ks") {
			t.Fatal("the node still has a replica after leaving")
		}
		if v := value(open(t, third, "ks"), "mine"); v != "2" { // forwarded to the node that acknowledged the handoff
			t.Fatalf("read of a write from before the leave: %s", v)
		}
		nodetest.Await(t, "reads are forwarded", func() bool { return value(open(t, third, "ks"), "k") == "1" })
		mustJoin(t, third, "ks")
		mustPut(t, open(t, third, "ks"), "again", "3", nil) // must not reuse a dot from before the leave
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		for key, want := range map[string]string{"k": "1", "mine": "2", "again": "3"} {
			if v := value(open(t, nodes[0], "ks"), key); v != want {
				t.Errorf("%s = %s", key, v)
			}
		}
		leave()
		third.Restart()
		if holds(t, third, "ks") {
			t.Error("the node has a replica again after a restart")
		}
	})
}

func TestLeaveNeedsAMember(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := startInMemory(cluster, node.Config{Name: "n1"})
		mustPut(t, open(t, n, "ks"), "k", "1", nil)
		ctx := within(t, 100*time.Millisecond)
		if err := n.Node.LeaveKeyspace(ctx, "ks", false); !errors.Is(err, client.ErrUnavailable) {
			t.Fatalf("got %v", err)
		}
		mustPut(t, open(t, n, "ks"), "k", "2", nil) // the failed leave has changed nothing
		if err := n.Node.LeaveKeyspace(t.Context(), "ks", true); err != nil || holds(t, n, "ks") {
			t.Errorf("by force: %v", err)
		}
	})
}

// A cluster that is too large for a full mesh is connected by rings. Every write still
// reaches every node, over a bounded number of links.
func TestRings(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const count = overlay.MaxComplete + 1
		nodes := startNodesWith(cluster, count, node.Config{Durability: node.DurabilityMemory})
		for i, n := range nodes {
			mustPut(t, open(t, n, "ks"), fmt.Sprintf("k%d", i), n.Name(), nil)
		}
		// Each node has at most 8 neighbors and picks one random partner. Several nodes
		// may pick the same partner, so only the total of those links is bounded. Each
		// link is counted at both ends.
		settled := func() bool {
			partners := 0
			for _, n := range nodes {
				st, err := n.Node.Status(t.Context())
				if err != nil || st.Members[client.MemberAlive] != count {
					return false
				}
				neighbours := 0
				for _, l := range st.Links {
					if l.Roles["tree"] > 0 {
						neighbours++
					} else {
						partners++
					}
				}
				if neighbours > 8 {
					return false
				}
			}
			return partners <= 2*count
		}
		nodetest.Await(t, "surplus links are closed", settled)
		for i, n := range nodes {
			mustPut(t, open(t, n, "ks"), fmt.Sprintf("late%d", i), n.Name(), nil)
		}
		nodetest.AwaitConverged(t, "ks", nodes...)
		if d := digest(t, nodes[0], "ks"); d.Entries != 2*count {
			t.Errorf("%d entries", d.Entries)
		}
	})
}
