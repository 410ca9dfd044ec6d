package node_test

import (
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A watch does not create its keyspace, and follows it once it is created in either mode.
func TestWatchCreatesNoKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server := cluster.Form(nodetest.Shape{Servers: 1})[0]
		proxy := startInMemory(cluster, node.Config{Name: "proxy", Join: []string{server.Node.MeshAddr()}, Keyspaces: []string{"none"}})
		nodetest.AwaitReady(t, server, proxy)
		watches := make(map[string][]client.Watch)
		var cursor client.Cursor
		for _, name := range []string{"eventual", "strong"} {
			for _, m := range []*nodetest.Machine{server, proxy} {
				w := must(openAt(t, m.Client(nil), name).Watch(t.Context(), "", nil))
				defer w.Close()
				ev := must(w.Next(t.Context()))
				if !synced(ev) {
					t.Fatalf("first event at %s: %+v, want synced", m.Name(), ev)
				}
				watches[name], cursor = append(watches[name], w), ev.Cursor
			}
			if holds(t, server, name) || value(open(t, server, "_keyspaces"), name) != "error: not found" {
				t.Fatalf("watching created keyspace %s", name)
			}
		}

		cluster.CreateStrong("strong", 1)
		for _, name := range []string{"eventual", "strong"} {
			ks := openAt(t, server.Client(nil), name)
			mustPut(t, ks, "k", "1", nil)
			resumed := must(ks.Watch(t.Context(), "", &client.WatchOptions{From: cursor}))
			defer resumed.Close()
			for i, w := range append(watches[name], resumed) {
				err := nextOf(t, w, func(ev client.Event) bool {
					if name == "eventual" && (ev.Type != client.EventPut || ev.Cursor == "") {
						t.Errorf("watch %d: %+v, want the put as an ordinary change", i, ev)
					}
					return ev.Entry.Key == "k"
				})
				if err != nil {
					t.Errorf("watch %d of %s: %v", i, name, err)
				}
			}
		}
	})
}
