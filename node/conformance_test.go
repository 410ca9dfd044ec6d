package node_test

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/clienttest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// runCases runs each case of a conformance suite in a cluster of its own.
func runCases[T any](t *testing.T, cases []clienttest.Case[T], subject func(*testing.T, *nodetest.Cluster) T) {
	for _, c := range cases {
		t.Run(c.Name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) { c.Test(t, subject(t, cluster)) })
		})
	}
}

// Each case of the conformance suite expects an empty single-node cluster.
func TestConformanceEmbedded(t *testing.T) {
	t.Parallel()
	runCases(t, clienttest.ClusterCases(), func(t *testing.T, cluster *nodetest.Cluster) client.Cluster {
		return startInMemory(cluster, node.Config{Name: "n1"}).Node
	})
}

func TestConformanceOverAPI(t *testing.T) {
	t.Parallel()
	runCases(t, clienttest.ClusterCases(), func(t *testing.T, cluster *nodetest.Cluster) client.Cluster {
		return startInMemory(cluster, node.Config{Name: "n1"}).Client(nil)
	})
}

func TestTypesEmbedded(t *testing.T) {
	t.Parallel()
	runCases(t, clienttest.TypeCases(), func(t *testing.T, cluster *nodetest.Cluster) client.Keyspace {
		return open(t, startInMemory(cluster, node.Config{Name: "n1"}), "k")
	})
}

func TestTypesOverAPI(t *testing.T) {
	t.Parallel()
	runCases(t, clienttest.TypeCases(), func(t *testing.T, cluster *nodetest.Cluster) client.Keyspace {
		return openAt(t, startInMemory(cluster, node.Config{Name: "n1"}).Client(nil), "k")
	})
}

// Reading a missing keyspace through the API does not create it, and its digest equals
// that of an empty keyspace.
func TestReadsOverAPICreateNoKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := startInMemory(cluster, node.Config{Name: "n1"})
		c := n.Client(nil)
		ks := openAt(t, c, "none")
		if _, err := ks.Get(t.Context(), "a", nil); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("Get: got %v", err)
		}
		got, err := ks.Digest(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if list, err := n.Node.Keyspaces(t.Context()); err != nil || len(list) != 0 {
			t.Errorf("Keyspaces: got %+v, %v; want none", list, err)
		}
		if want := digest(t, n, "none"); got != want {
			t.Errorf("Digest: got %+v, want %+v", got, want)
		}
	})
}
