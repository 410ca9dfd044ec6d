package node_test

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A partitioned node can create an eventual keyspace under the name of a strong one.
// Once the node learns of the strong keyspace, existing handles switch to it, and the
// eventual data can be read and removed as NAME~eventual.
func TestEventualKeyspaceShadowedByStrong(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := cluster.Start(node.Config{Name: "s", Server: true, BootstrapServers: []string{"s"}})
		cluster.Net.Partition([]string{"s"}, []string{"b"})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{s.Node.MeshAddr()}})
		before := open(t, b, "ks")
		mustPut(t, before, "key", "eventual", nil) // b is partitioned, so it creates an eventual keyspace
		nodetest.Await(t, "the strong keyspace is created", func() bool {
			return s.Node.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "ks", Mode: "strong", Voters: 1}) == nil
		})
		mustPut(t, open(t, s, "ks"), "key", "strong", nil)
		cluster.Net.Heal()
		nodetest.Await(t, "the old handle reads the strong keyspace", func() bool { return value(before, "key") == "strong" })
		c := b.Client(nil)
		shadowed := openAt(t, c, "ks"+client.EventualSuffix)
		if v := value(shadowed, "key"); v != "eventual" {
			t.Errorf("read of the shadowed eventual keyspace: %s", v)
		}

		// Only the strong keyspace answers under this name at other nodes, so a replica in its
		// initial sync must not forward reads.
		handle, err := b.Node.Lookup("ks" + client.EventualSuffix)
		if err != nil {
			t.Fatal(err)
		}
		node.SetServes(b.Node, "ks", false)
		if e, err := handle.Get(t.Context(), "key", nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("read through a handle during the initial sync: got %q, %v; want ErrJoining", e.Value, err)
		}
		list := &client.Call{Op: client.OpList, Keyspace: "ks" + client.EventualSuffix}
		if r, err := node.CallerOf(b.Node).Call(t.Context(), list); !errors.Is(err, client.ErrJoining) {
			t.Errorf("list during the initial sync: got %d entries, %v; want ErrJoining", len(r.Entries), err)
		}
		node.SetServes(b.Node, "ks", true)

		mustRemove(t, c, "ks"+client.EventualSuffix)
		if _, err := shadowed.Get(t.Context(), "key", nil); !errors.Is(err, client.ErrNoKeyspace) {
			t.Errorf("after its removal: %v", err)
		}

		// A handle outlives the replica, and must not fall back to the strong keyspace either.
		if err := b.Node.LeaveKeyspace(t.Context(), "ks", true); err != nil {
			t.Fatal(err)
		}
		if _, err := handle.Put(t.Context(), "key", []byte("misdirected"), nil); !errors.Is(err, client.ErrNoKeyspace) {
			t.Errorf("write without a local replica: got %v, want ErrNoKeyspace", err)
		}
		nodetest.Await(t, "the strong keyspace is unaffected", func() bool { return value(before, "key") == "strong" })
	})
}
