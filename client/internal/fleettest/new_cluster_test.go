package fleettest

import (
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The only server returns without its data, and reaches the client's revision before the client reconnects.
func TestWatchNoticesReusedRevisions(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]*client.DialOptions{"the watch reconnects": nil, "the map opens a new watch": {GiveUpAfter: time.Second}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				server := c.Form(nodetest.Shape{Servers: 1})[0]
				fill := func(pairs ...[2]string) {
					c.CreateStrong("s", 1)
					for _, p := range pairs {
						valueOf(valueOf(server.Node.Strong(t.Context(), "s")).Put(t.Context(), p[0], []byte(p[1]), nil))
					}
				}
				fill([2]string{"both", "old"}, [2]string{"gone", "old"})
				ks := valueOf(c.Dial(o, server).Strong(t.Context(), "s"))
				m := client.NewMap(ks, "", nil)
				defer m.Close()
				<-m.Synced()
				exact := valueOf(ks.Watch(t.Context(), "", &client.WatchOptions{From: "3", Exact: true}))
				defer exact.Close()

				c.Net.Isolate(server.Name())
				server.Stop()
				server.Disk.Wipe()
				server.Start()
				nodetest.AwaitReady(t, server)
				fill([2]string{"both", "new"}, [2]string{"a", "new"}, [2]string{"b", "new"})
				nodetest.Settle(time.Minute)
				c.Net.Heal()

				nodetest.Await(t, "the map has the new contents", func() bool {
					got := make(map[string]string)
					for e := range m.Range("") {
						got[e.Key] = string(e.Value)
					}
					return maps.Equal(got, map[string]string{"both": "new", "a": "new", "b": "new"})
				})
				if ev, err := exact.Next(t.Context()); !errors.Is(err, client.ErrCompacted) {
					t.Errorf("exact watch: got %v, %v, want %v", ev, err, client.ErrCompacted)
				}
			})
		})
	}
}
