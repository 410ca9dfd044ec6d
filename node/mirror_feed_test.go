package node

import (
	"context"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/keyspace"
)

// A server feeds its mirror from its Raft replica, with the versions that the voters assigned.
func TestServerFeedsMirror(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "s1", Server: true, BootstrapServers: []string{"s1"}})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		createStrong(t, n, "ks")
		strong := must(n.Strong(ctx, "ks"))
		must(strong.Put(ctx, "a", []byte("a"), nil))

		// The server holds a mirror only while a node without a Raft replica needs one.
		started(t, network, Config{Name: "reader", Join: []string{n.MeshAddr()}})
		var mirror *keyspace.Keyspace
		await(t, "the server has a mirror", func() (ok bool) {
			mirror, ok = n.mirrors.Readable("ks")
			return ok
		})
		w := must(mirror.Watch(ctx, "", nil))
		defer w.Close()
		want := must(strong.Put(ctx, "b", []byte("b"), nil))
		for {
			if ev := must(w.Next(ctx)); ev.Type == client.EventPut && ev.Entry.Key == "b" {
				if ev.Entry.Version != want || ev.Entry.Origin != "ks" {
					t.Errorf("got %+v, want version %v and origin ks", ev.Entry, want)
				}
				return
			}
		}
	})
}
