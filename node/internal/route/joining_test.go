package route_test

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/internal/route"
)

// A joining node reads its own write even if the write never reaches the replica that it asks.
func TestReadOwnWriteWhileJoining(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		first := cluster.Start(node.Config{Name: "n0"})
		second := cluster.Start(node.Config{Name: "n1", Join: []string{first.Node.MeshAddr()}})
		ks, err := second.Node.Keyspace(t.Context(), "ks")
		if err != nil {
			t.Fatal(err)
		}
		v, err := ks.Put(t.Context(), "key", []byte("v"), nil)
		if err != nil {
			t.Fatal(err)
		}
		v.Seq += 1 << 20 // no other replica will ever have this version
		if r, err := route.GetOwnWrite(t.Context(), ks, "key", v); err != nil || string(r.Entry.Value) != "v" {
			t.Errorf("got %q, %v; want the local value", r.Entry.Value, err)
		}
		if _, err := route.GetOwnWrite(t.Context(), ks, "another", v); err == nil {
			t.Error("reading a key that was never written succeeded")
		}
	})
}
