package node_test

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A watch of a removed keyspace fails with ErrNotFound, whether it is local, forwarded
// or remote. Resuming it does not re-create the keyspace.
func TestWatchOfRemovedKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{nodes[0].Node.MeshAddr()}, Keyspaces: []string{"none"}})
		served := startInMemory(cluster, node.Config{Name: "served", Join: []string{nodes[0].Node.MeshAddr()}})
		mustPut(t, open(t, nodes[0], "ks"), "k", "1", nil)
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], served)
		var watches []client.Watch
		var cursors []client.Cursor
		opened := func(ks client.Keyspace) {
			t.Helper()
			w := awaitWatch(t, ks)
			var cursor client.Cursor
			if err := nextOf(t, w, func(ev client.Event) bool { cursor = ev.Cursor; return synced(ev) }); err != nil {
				t.Fatal(err)
			}
			watches, cursors = append(watches, w), append(cursors, cursor)
		}
		var remotes []client.Keyspace
		for _, n := range []*nodetest.Machine{served, out} {
			remotes = append(remotes, openAt(t, n.Client(nil), "ks"))
		}
		opened(open(t, nodes[0], "ks"))
		opened(open(t, out, "ks"))
		opened(remotes[0])
		opened(remotes[1])
		mustRemove(t, nodes[1].Node, "ks")
		for i, w := range watches {
			if err := nextOf(t, w, func(client.Event) bool { return false }); !errors.Is(err, client.ErrNotFound) {
				t.Errorf("watch %d ends with %v, want ErrNotFound", i, err)
			}
		}
		for i, ks := range append([]client.Keyspace{open(t, out, "ks")}, remotes...) {
			if _, err := ks.Watch(t.Context(), "", &client.WatchOptions{From: cursors[2]}); !errors.Is(err, client.ErrNotFound) {
				t.Errorf("resuming watch %d: got %v, want ErrNotFound", i, err)
			}
		}
		for _, n := range append(nodes, served) {
			if holds(t, n, "ks") {
				t.Errorf("%s re-created the keyspace", n.Name())
			}
		}
	})
}

// When a node leaves a keyspace, its watches continue at another replica.
func TestWatchResumesAfterLeave(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 2)
		third := cluster.Start(node.Config{Name: "n3", Join: []string{nodes[0].Node.MeshAddr()}})
		mustPut(t, open(t, nodes[0], "ks"), "k", "1", nil)
		nodetest.AwaitConverged(t, "ks", nodes[0], nodes[1], third)
		w := mustWatch(t, open(t, third, "ks"), "", nil)
		skipToSynced(t, w)
		if err := third.Node.LeaveKeyspace(t.Context(), "ks", true); err != nil {
			t.Fatal(err)
		}
		mustPut(t, open(t, nodes[0], "ks"), "later", "2", nil)
		resynced := false
		if err := nextOf(t, w, func(ev client.Event) bool {
			resynced = resynced || ev.Type == client.EventResync
			return ev.Entry.Key == "later"
		}); err != nil || !resynced {
			t.Errorf("after the leave: %v, resync %v", err, resynced)
		}
	})
}
