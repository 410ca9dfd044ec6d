package node_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// ForceLeave closes the incarnation of a failed member on all nodes, so its ephemeral
// keys are deleted and not just hidden.
func TestForceLeave(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 3)
		mustPut(t, open(t, nodes[2], "ks"), "bound", "v", &client.PutOptions{Ephemeral: true})
		for _, n := range nodes[:2] {
			nodetest.Await(t, "the key is everywhere", func() bool { return value(open(t, n, "ks"), "bound") == "v" })
		}
		if err := nodes[0].Node.ForceLeave(t.Context(), "n3"); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("alive: got %v, want ErrBadRequest", err)
		}
		if err := nodes[0].Node.ForceLeave(t.Context(), "unknown"); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("unknown: got %v, want ErrNotFound", err)
		}
		nodes[2].Stop()
		nodetest.Await(t, "n3 has failed", func() bool { return listedMember(t, nodes[0], "n3").Status == client.MemberFailed })
		if err := nodes[0].Node.ForceLeave(t.Context(), "n3"); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes[:2] {
			nodetest.Await(t, "the ephemeral key of n3 is deleted", func() bool {
				info, err := open(t, n, "ks").Info(t.Context())
				return err == nil && info.Cells == 0
			})
		}
	})
}

// A node that has restarted knows a stopped member only from its own saved member list.
// A script may still repeat the removal.
func TestForceLeaveRepeatedAfterRestart(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		time.Sleep(5 * time.Second) // lets n1 save its members
		nodes[0].Stop()
		nodes[1].Stop()
		nodes[0].Start()
		for attempt, pause := range []time.Duration{0, 0, 5 * time.Second, time.Minute} {
			time.Sleep(pause)
			if err := nodes[0].Node.ForceLeave(t.Context(), "n2"); err != nil {
				t.Fatalf("attempt %d: %v", attempt+1, err)
			}
		}
	})
}

// A new node learns of a failed member from the directory. The member keeps what it owns until it can be removed.
func TestForceLeaveOfUnknownStatusReleasesNothing(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		time.Sleep(5 * time.Second) // lets n1 receive the directory entry of n2
		nodes[1].Stop()
		nodetest.Await(t, "n2 has failed", func() bool { return listedMember(t, nodes[0], "n2").Status == client.MemberFailed })
		released := 0
		n3 := cluster.Start(node.Config{
			Name: "n3", Join: []string{nodes[0].Node.MeshAddr()},
			AfterForceLeave: func(context.Context, client.Cluster, string) (bool, error) {
				released++
				return true, nil
			},
		})
		time.Sleep(200 * time.Millisecond) // lets the directory arrive
		if err := n3.Node.ForceLeave(t.Context(), "n2"); !errors.Is(err, client.ErrNotFound) || released != 0 {
			t.Fatalf("status unknown: got %v and %d releases, want ErrNotFound and none", err, released)
		}
		nodetest.AwaitNil(t, func() error { return n3.Node.ForceLeave(t.Context(), "n2") })
		if released != 1 {
			t.Errorf("got %d releases, want 1", released)
		}
	})
}
