package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/testnet"
	"github.com/meshkv/meshkv/node/holdings"
)

// An entry of the catalog that somebody wrote before he had heeded a later one does not take
// its place for good.
func TestEntryIsNotTakenBack(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		known life
		wrote string
	}{
		"removed": {life{Generation: 2, Removed: true}, `{"generation":1}`},
		"remade":  {life{Generation: 2}, `{"generation":2,"removed":true}`},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, network *testnet.Network) {
				n := started(t, network, Config{Name: "n", HTTP: "off"})
				n.spaces.mu.Lock()
				n.spaces.do(n.started, holdings.Recall{Name: "ks", Life: c.known}, nil)
				n.spaces.mu.Unlock()
				if _, err := n.spaces.held(catalogKeyspace).ks.Put(t.Context(), "ks", []byte(c.wrote), nil); err != nil {
					t.Fatal(err)
				}
				await(t, fmt.Sprintf("the catalog has %+v", c.known), func() bool {
					l, _, err := n.spaces.readLives(t.Context(), "ks")
					return err == nil && l == c.known
				})
			})
		})
	}
}

// Who entered a keyspace again after others had removed it, and before he heard of that, drops
// it all the same: the removal comes to him behind his own, newer entry.
func TestRemovalBehindANewerEntry(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		a := started(t, network, Config{Name: "a", HTTP: "off"})
		b := started(t, network, Config{Name: "b", HTTP: "off", Join: []string{a.MeshAddr()}})
		if _, err := a.spaces.use("ks"); err != nil {
			t.Fatal(err)
		}
		await(t, "both hold it", func() bool { h := b.spaces.held("ks"); return h != nil && h.ks.Met() })
		network.Partition([]string{"a"}, []string{"b"})
		if err := a.RemoveKeyspace(t.Context(), "ks"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Millisecond) // b's entry gets the later timestamp
		if err := b.spaces.enter("ks"); err != nil {
			t.Fatal(err)
		}
		network.Heal()
		await(t, "b has dropped it", func() bool { return b.spaces.held("ks") == nil })
		await(t, "the catalog says so to all", func() bool {
			_, ofA, _ := a.spaces.readLives(t.Context(), "ks")
			_, ofB, _ := b.spaces.readLives(t.Context(), "ks")
			return ofA.Removed && ofB.Removed && a.spaces.held("ks") == nil
		})
	})
}

// A removal that comes behind a newer entry tells no watch. It is heeded all the same, though nobody who
// knows of it is there any more to enter it again.
func TestRemovalThatIsHidden(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "n", HTTP: "off"})
		if _, err := n.spaces.use("ks"); err != nil {
			t.Fatal(err)
		}
		n.spaces.mu.Lock()
		n.spaces.do(n.started, holdings.Meet{}, nil) // or its removal would be of something that nobody has seen
		n.spaces.mu.Unlock()
		catalog := n.spaces.held(catalogKeyspace).ks
		if _, err := catalog.Put(t.Context(), "next", []byte(`{"generation":1,"removed":true}`), nil); err != nil {
			t.Fatal(err)
		}
		// The watch delivers in order, so by then it has delivered the entry of ks too.
		await(t, "next is removed", func() bool { return n.spaces.removed("next") })
		now := time.Now()
		gone := gossip.New(gossip.Config{Self: "gone"}, crdt.State{Inc: 1, Cells: crdt.NewMapCells()}, nil)
		gone.LinkUp(now, "n", gossip.RoleDirect)
		catalog.LinkUp(now, "gone", gossip.RoleDirect)
		w := crdt.Write{Key: "ks", Kind: crdt.KindRegister, Value: []byte(`{"generation":1,"removed":true}`), HLC: crdt.HLCAt(now.Add(-time.Hour).UnixMilli())}
		if _, err := gone.Put(now, w); err != nil {
			t.Fatal(err)
		}
		for range 3 { // it waits for a hello
			if frame, ok := catalog.NextFrame(now, "gone", nil, maxFrame); ok {
				if err := gone.Step(now, "n", frame); err != nil {
					t.Fatal(err)
				}
			}
			if frame, ok := gone.NextFrame(now, "n", nil, maxFrame); ok {
				if err := catalog.Step(now, "gone", frame); err != nil {
					t.Fatal(err)
				}
			}
		}
		catalog.LinkDown(now, "gone")
		if l, shown, err := n.spaces.readLives(t.Context(), "ks"); err != nil || !l.Removed || shown.Removed {
			t.Fatalf("%+v, and %+v is shown: %v", l, shown, err)
		}
		await(t, "ks is dropped", func() bool { return n.spaces.held("ks") == nil })
	})
}
