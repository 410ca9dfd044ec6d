package node

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// A node rewrites a registry entry concurrently with the keyspace's removal, so the
// removal arrives as a hidden sibling of its own newer entry. The node must still drop
// the keyspace.
func TestRemovalBehindANewerEntry(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		a := started(t, network, Config{Name: "a", HTTP: "off"})
		b := started(t, network, Config{Name: "b", HTTP: "off", Join: []string{a.MeshAddr()}})
		if _, err := a.replicas.Open("ks"); err != nil {
			t.Fatal(err)
		}
		await(t, "both nodes have a replica", func() bool { h := b.replicas.Get("ks"); return h != nil && h.Status().Reconciled() })
		network.Partition([]string{"a"}, []string{"b"})
		if err := a.RemoveKeyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Millisecond) // b's entry gets the later timestamp
		if err := b.registry.Write("ks", holdings.Life{}); err != nil {
			t.Fatal(err)
		}
		network.Heal()
		await(t, "b has dropped its replica", func() bool { return b.replicas.Get("ks") == nil })
		await(t, "the removal is the visible entry on both nodes", func() bool {
			_, ofA, _ := a.registry.Read(t.Context(), "ks")
			_, ofB, _ := b.registry.Read(t.Context(), "ks")
			return ofA.Removed && ofB.Removed && a.replicas.Get("ks") == nil
		})
	})
}

// A removal that arrives as a hidden sibling causes no watch event. The node must apply it
// anyway, even if no node that knows of the removal is left to publish it again.
func TestHiddenRemovalIsApplied(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "n", HTTP: "off"})
		// Sync the keyspace registry with a peer that then stops, so that ks is not
		// provisional. A provisional keyspace would survive the removal.
		peer := started(t, network, Config{Name: "peer", HTTP: "off", Join: []string{n.MeshAddr()}})
		await(t, "the keyspace registry has synced", func() bool { return n.replicas.Status("_keyspaces").Final() })
		if err := peer.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := n.replicas.Open("ks"); err != nil || n.replicas.IsProvisional("ks") {
			t.Fatalf("ks is provisional or was not opened: %v", err)
		}
		registry := n.system.Registry
		if _, err := registry.Put(t.Context(), "next", []byte(`{"generation":1,"removed":true}`), nil); err != nil {
			t.Fatal(err)
		}
		// The watch delivers in order, so by then it has delivered the entry of ks too.
		await(t, "next is removed", func() bool { return n.replicas.Removed("next") })
		now := time.Now()
		gone := gossip.New(gossip.Config{Self: "gone"}, crdt.State{Inc: 1, Cells: crdt.NewMapCells()}, nil)
		gone.LinkUp(now, "n", gossip.RoleDirect)
		registry.LinkUp(now, "gone", gossip.RoleDirect)
		w := crdt.Write{Key: "ks", Kind: crdt.KindRegister, Value: []byte(`{"generation":1,"removed":true}`), HLC: crdt.HLCAt(now.Add(-time.Hour).UnixMilli())}
		if _, err := gone.Put(now, w); err != nil {
			t.Fatal(err)
		}
		for range 3 { // several exchanges, because the write is sent only after the handshake
			if frame, ok := registry.NextFrame(now, "gone", nil, peers.MaxFrame); ok {
				if err := gone.Step(now, "n", frame); err != nil {
					t.Fatal(err)
				}
			}
			if frame, ok := gone.NextFrame(now, "n", nil, peers.MaxFrame); ok {
				if err := registry.Step(now, "gone", frame); err != nil {
					t.Fatal(err)
				}
			}
		}
		registry.LinkDown(now, "gone")
		if l, shown, err := n.registry.Read(t.Context(), "ks"); err != nil || !l.Removed || shown.Removed {
			t.Fatalf("merged entry %+v, visible entry %+v, err %v; want a hidden removal", l, shown, err)
		}
		await(t, "ks is dropped", func() bool { return n.replicas.Get("ks") == nil })
	})
}
