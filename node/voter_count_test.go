package node_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// addServer starts a server that joins the cluster of seed.
func addServer(c *nodetest.Cluster, seed *nodetest.Machine, name, zone string) *nodetest.Machine {
	return c.Start(node.Config{Name: name, Zone: zone, Server: true, Join: []string{seed.JoinAddr(true)}})
}

// replicaIDs asks the node at for the IDs of a keyspace's replicas, learners included.
func replicaIDs(t *testing.T, at *nodetest.Machine, keyspace string) (ids []string) {
	t.Helper()
	info, err := at.Node.StrongInfo(t.Context(), keyspace)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range info.Voters {
		ids = append(ids, v.Replica)
	}
	return ids
}

// awaitReplicasAt waits until the placement table and the keyspace "locks" have one replica
// on each of the servers, which must be sorted, and returns how long that took.
func awaitReplicasAt(t *testing.T, at *nodetest.Machine, servers ...string) time.Duration {
	t.Helper()
	return nodetest.Await(t, "the replicas are on "+strings.Join(servers, ", "), func() bool {
		on := func(id, server string) bool { return strings.HasPrefix(id, server+"/") }
		return slices.EqualFunc(replicaIDs(t, at, "locks"), servers, on) && slices.EqualFunc(replicaIDs(t, at, "_system"), servers, on)
	})
}

func TestVoterCountsFollowTheCluster(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		ctx := t.Context()
		s1 := c.Form(nodetest.Shape{Servers: 1})[0]
		create := func(spec client.KeyspaceSpec) error {
			spec.Mode = "strong"
			return s1.Node.CreateKeyspace(ctx, spec)
		}
		if err := create(client.KeyspaceSpec{Name: "locks"}); err != nil {
			t.Fatal(err)
		}
		addServer(c, s1, "s2", "")
		addServer(c, s1, "s3", "")
		awaitReplicasAt(t, s1, "s1", "s2", "s3")

		if err := s1.Node.SetVoters(ctx, "locks", 5); !errors.Is(err, client.ErrConflict) || !strings.Contains(err.Error(), "start 2 more") {
			t.Errorf("five voters on three servers: %v", err)
		}
		for _, spec := range []client.KeyspaceSpec{{Name: "locks", Voters: 5}, {Name: "locks", Quota: 1 << 20}, {Name: "locks", OwnLog: true}} {
			if err := create(spec); !errors.Is(err, client.ErrConflict) {
				t.Errorf("create %+v: %v, want a conflict", spec, err)
			}
		}
		addServer(c, s1, "s4", "")
		addServer(c, s1, "s5", "")
		nodetest.Settle(3 * time.Second) // let the new servers register in the placement table
		if err := s1.Client(nil).SetVoters(ctx, "locks", 5); err != nil {
			t.Fatal(err)
		}
		awaitReplicasAt(t, s1, "s1", "s2", "s3", "s4", "s5")
		if err := create(client.KeyspaceSpec{Name: "locks", Voters: 5}); err != nil {
			t.Errorf("create with the current count: %v", err)
		}
		c.CreateStrong("other", 3) // must not share the Raft group that now has five voters

		for _, n := range []int{3, 1} {
			for _, name := range []string{"locks", "_system"} {
				if err := s1.Node.SetVoters(ctx, name, n); err != nil {
					t.Fatal(err)
				}
			}
			nodetest.Settle(2 * time.Second)
			if locks, system := replicaIDs(t, s1, "locks"), replicaIDs(t, s1, "_system"); len(locks) != n || len(system) != n {
				t.Fatalf("replicas are %v and %v, want %d of each", locks, system, n)
			}
		}
	})
}

func TestVotersSpreadOverNewZones(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		old := c.Form(nodetest.Shape{Servers: 3, Configure: func(cfg *node.Config) { cfg.Zone = "a" }})
		c.CreateStrong("locks", 3)
		s4 := addServer(c, old[0], "s4", "b")
		addServer(c, old[0], "s5", "c")
		nodetest.Settle(time.Minute)
		for _, name := range []string{"locks", "_system"} {
			ids := replicaIDs(t, s4, name)
			if len(ids) != 3 || !strings.HasPrefix(ids[1], "s4/") || !strings.HasPrefix(ids[2], "s5/") {
				t.Errorf("%s has the replicas %v, want one in each zone", name, ids)
			}
		}
	})
}

func TestLostVotersAreReplacedQuickly(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		servers := c.Form(nodetest.Shape{Servers: 3})
		s1, s2, s3 := servers[0], servers[1], servers[2]
		c.CreateStrong("locks", 3)

		lost := replicaIDs(t, s1, "locks")[1]
		s2.Crash()
		s2.Disk.Wipe()
		s2.Start()
		took := nodetest.Await(t, "the old disk is replaced", func() bool {
			return !slices.Contains(slices.Concat(replicaIDs(t, s1, "locks"), replicaIDs(t, s1, "_system")), lost)
		})
		if t.Logf("new disk: %v", took); took > 15*time.Second {
			t.Errorf("a server with a new disk voted after %v", took)
		}

		addServer(c, s1, "s4", "")
		s3.Crash()
		nodetest.AwaitNil(t, func() error { return s1.Node.ForceLeave(t.Context(), "s3") })
		took = awaitReplicasAt(t, s1, "s1", "s2", "s4")
		if t.Logf("force-leave: %v", took); took > 10*time.Second {
			t.Errorf("a voter was replaced %v after force-leave", took)
		}
	})
}
