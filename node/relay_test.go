package node_test

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A read that is relayed to a member is answered from that member's own state, or
// fails. The relaying node never answers in its place. Writes and watches cannot be
// relayed.
func TestRelayedReads(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a"})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		c := startInMemory(cluster, node.Config{Name: "c", Join: []string{a.Node.MeshAddr()}, Keyspaces: []string{"other"}})
		mustPut(t, open(t, a, "ks"), "key", "1", nil)
		nodetest.Await(t, "b has the key", func() bool { return value(open(t, b, "ks"), "key") == "1" })
		nodetest.Await(t, "a knows c", func() bool { m, err := a.Node.Members(t.Context()); return err == nil && len(m) == 3 })
		for _, n := range []*nodetest.Machine{a, b, c} {
			at := a.Client(&client.DialOptions{Member: n.Name()})
			if st, err := at.Status(t.Context()); err != nil || st.Name != n.Name() {
				t.Errorf("status of %s: %q, %v", n.Name(), st.Name, err)
			}
			ks := openAt(t, at, "ks")
			var e client.Entry
			var err error
			nodetest.Await(t, n.Name()+" has joined", func() bool {
				e, err = ks.Get(t.Context(), "key", nil)
				return !errors.Is(err, client.ErrJoining)
			})
			if holds := n != c; holds != (err == nil) || holds && string(e.Value) != "1" {
				t.Errorf("get at %s: %q, %v", n.Name(), e.Value, err)
			}
			if _, err := ks.Put(t.Context(), "key", nil, nil); !errors.Is(err, client.ErrBadRequest) {
				t.Errorf("put relayed to %s: got %v, want ErrBadRequest", n.Name(), err)
			}
			if _, err := ks.Watch(t.Context(), "", nil); !errors.Is(err, client.ErrBadRequest) {
				t.Errorf("watch relayed to %s: got %v, want ErrBadRequest", n.Name(), err)
			}
		}
	})
}
