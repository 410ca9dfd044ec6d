package node

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// Quota of a bounded counter can be transferred to a node as soon as there is a link to
// it, because its writes may arrive before membership reports it. It cannot be
// transferred to a closed incarnation.
func TestQuotaTransferToNewPeer(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "n", HTTP: "off"})
		ks := open(t, n, "ks")
		b := client.BoundedOf(ks, "b")
		if _, err := b.Create(t.Context(), 0, 10); err != nil {
			t.Fatal(err)
		}
		give := func(want error) {
			t.Helper()
			if _, err := b.Transfer(t.Context(), "peer", 4); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		give(client.ErrNotFound)
		inc := crdt.NewInc(n.started.UnixMilli(), 1)
		p := peers.NewPeer(&mesh.Link{Peer: mesh.Member{Name: "peer", Inc: uint64(inc)}})
		n.links.Add(p)
		defer n.links.Remove(p)
		give(nil)
		n.owners.Set(inc, keyspace.Owner{Name: "peer", State: crdt.OwnerClosed})
		give(client.ErrNotFound)
	})
}
