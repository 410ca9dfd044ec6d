package node_test

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/nodetest"
	"github.com/meshkv/meshkv/node"
)

// What a node that was cut off wrote under the name of a strong keyspace is read as NAME~eventual,
// and removed there. A handle from before shows the strong keyspace once the node knows of it.
func TestEventualDataBesideStrongKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := cluster.Start(node.Config{Name: "s", Server: true, BootstrapServers: []string{"s"}})
		cluster.Net.Partition([]string{"s"}, []string{"b"})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{s.Node.MeshAddr()}})
		before := open(t, b, "ks")
		mustPut(t, before, "key", "eventual", nil) // b reaches nobody, and works alone
		nodetest.Await(t, "the strong keyspace is there", func() bool {
			return s.Node.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "ks", Mode: "strong", Voters: 1}) == nil
		})
		mustPut(t, open(t, s, "ks"), "key", "strong", nil)
		cluster.Net.Heal()
		nodetest.Await(t, "the handle shows the strong keyspace", func() bool { return value(before, "key") == "strong" })
		c := b.Client(nil)
		beside := openAt(t, c, "ks"+client.EventualSuffix)
		if v := value(beside, "key"); v != "eventual" {
			t.Errorf("beside the strong keyspace: %s", v)
		}
		if err := c.RemoveKeyspace(t.Context(), "ks"+client.EventualSuffix); err != nil {
			t.Fatal(err)
		}
		if _, err := beside.Get(t.Context(), "key", nil); !errors.Is(err, client.ErrNoKeyspace) {
			t.Errorf("after its removal: %v", err)
		}
		nodetest.Await(t, "the strong keyspace is as it was", func() bool { return value(before, "key") == "strong" })
	})
}
