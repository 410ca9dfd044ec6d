package node_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A new node accepts writes before its keyspace registry has synced. They must survive
// even if a keyspace of that name was removed earlier, and even if the node restarts.
func TestWriteBeforeRegistrySync(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ remade, restarted bool }{
		"removed":                           {},
		"removed and remade":                {remade: true},
		"removed, and the writer restarted": {restarted: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				a := startInMemory(cluster, node.Config{Name: "a"})
				mustPut(t, open(t, a, "ks"), "old", "1", nil)
				mustRemove(t, a.Node, "ks")
				want := map[string]string{"old": "error: not found", "mine": "2"}
				if c.remade {
					mustPut(t, open(t, a, "ks"), "new", "3", nil)
					want["new"] = "3"
				}
				cluster.Net.Partition([]string{"a"}, []string{"b"})
				b := cluster.Start(node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}, Durability: node.DurabilityFsync})
				session := client.NewSession()
				mustPut(t, session.Keyspace(open(t, b, "ks")), "mine", "1", nil)
				mustPut(t, session.Keyspace(open(t, b, "ks")), "mine", "2", nil)
				far, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				if _, err := session.Keyspace(openAt(t, a.Client(nil), "ks")).Get(far, "mine", nil); !errors.Is(err, client.ErrNotCaughtUp) {
					t.Errorf("client session read at a node that lacks the write: got %v, want ErrNotCaughtUp", err)
				}
				cancel()
				if c.restarted {
					b.Restart()
				}
				cluster.Net.Heal()
				if v := value(session.Keyspace(openAt(t, a.Client(nil), "ks")), "mine"); v != "2" {
					t.Errorf("client session read at the other node: %s", v)
				}
				mustPut(t, open(t, b, "ks"), "later", "4", nil)
				want["later"] = "4"
				nodetest.AwaitConverged(t, "ks", a, b)
				for _, n := range []*nodetest.Machine{a, b} {
					for key, v := range want {
						nodetest.Await(t, fmt.Sprintf("%s at %s is %s", key, n.Name(), v), func() bool { return value(open(t, n, "ks"), key) == v })
					}
				}
				mustRemove(t, a.Node, "ks")
				nodetest.Await(t, "removed at both", func() bool { return !holds(t, a, "ks") && !holds(t, b, "ks") })
			})
		})
	}
}

// A new node opens a keyspace before its keyspace registry has synced, but does not
// write to it. That must not resurrect the keyspace or its data after a removal.
func TestOpenBeforeRegistrySync(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a"})
		mustPut(t, open(t, a, "ks"), "k", "1", nil)
		cluster.Net.Partition([]string{"a"}, []string{"b"})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		w := mustWatch(t, open(t, b, "ks"), "", nil)
		skipToSynced(t, w)
		mustRemove(t, a.Node, "ks") // a does not know b yet
		cluster.Net.Heal()
		nodetest.Await(t, "b has applied the removal", func() bool {
			if v := value(open(t, b, "_keyspaces"), "ks"); v == `{"generation":1}` {
				t.Fatal("the keyspace has come back")
			}
			return !holds(t, b, "ks")
		})
		if err := nextOf(t, w, func(client.Event) bool { return false }); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("the watch ends with %v, want ErrNotFound", err)
		}
		if holds(t, a, "ks") || holds(t, b, "ks") {
			t.Error("the keyspace has come back")
		}
	})
}
