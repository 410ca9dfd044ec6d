package node

import (
	"context"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// A keyspace that is joined again while its old data is still being deleted gets a new
// replica, whose writes survive that deletion.
func TestJoinDuringDrop(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		cfg := Config{Name: "n", HTTP: "off", DataDir: t.TempDir()}
		n := started(t, network, cfg)
		write := func(key string) client.Version {
			t.Helper()
			h, err := n.replicas.Open("ks")
			if err != nil {
				t.Fatal(err)
			}
			v, err := h.Keyspace.Put(t.Context(), key, nil, &client.PutOptions{Durable: true})
			if err != nil {
				t.Fatal(err)
			}
			return v
		}
		before := write("before")
		finish, _, err := n.replicas.Leave("ks", n.replicas.Get("ks"), true)
		if err != nil {
			t.Fatal(err)
		}
		if err := n.JoinKeyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		if after := write("after"); after == before {
			t.Errorf("both writes have version %v", after)
		}
		for _, finish := range finish {
			if err := finish(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if err := n.Stop(context.WithoutCancel(t.Context())); err != nil {
			t.Fatal(err)
		}
		n = started(t, network, cfg)
		if _, err := n.replicas.Get("ks").Keyspace.Get(t.Context(), "after", nil); err != nil {
			t.Errorf("after a restart: %v", err)
		}
	})
}
