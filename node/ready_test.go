package node_test

import (
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A ready node stays ready when a keyspace is created on it or on another node.
func TestReadyStaysReady(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		mustPut(t, open(t, nodes[0], "first"), "k", "1", nil)
		nodetest.Await(t, "the nodes replicate", func() bool { return value(open(t, nodes[1], "first"), "k") == "1" }) // readiness alone would not prove a link
		for _, n := range nodes {
			nodetest.Await(t, n.Name()+" is ready", func() bool { return len(n.Node.NotReady()) == 0 })
		}
		for i := range 20 {
			name := fmt.Sprint("ks", i)
			mustPut(t, open(t, nodes[i%2], name), "k", "1", nil)
			nodetest.Await(t, "the other node has the write", func() bool {
				for _, n := range nodes {
					if waits := n.Node.NotReady(); len(waits) > 0 {
						t.Fatalf("%s: %q", n.Name(), waits)
					}
				}
				return value(open(t, nodes[1-i%2], name), "k") == "1"
			})
		}
	})
}

// A node that joins a cluster is ready only once it has the existing data.
func TestReadyAfterInitialSync(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a"})
		for i := range 200 {
			mustPut(t, open(t, a, "ks"), fmt.Sprint(i), "1", nil)
		}
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		nodetest.Await(t, "b is ready", func() bool { return len(b.Node.NotReady()) == 0 })
		if d := digest(t, b, "ks"); d.Entries != 200 {
			t.Errorf("ready with %d of 200 keys", d.Entries)
		}
	})
}
