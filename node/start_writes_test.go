package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
)

func TestRecordNamesThePreviousIncarnation(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		cfg := Config{Name: "a", HTTP: "off", DataDir: t.TempDir()}
		first := started(t, network, cfg)
		if err := first.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		second := started(t, network, cfg)
		if got := second.directory.View().Member("a").Record.Previous; got != first.env.Inc {
			t.Errorf("got the previous incarnation %v, want %v", got, first.env.Inc)
		}
	})
}

// The record alone must close the incarnation, although SWIM never reports its writer.
func TestRecordClosesThePreviousIncarnation(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "n", HTTP: "off"})
		time.Sleep(time.Minute + 100*time.Millisecond) // between two ticks, which would update the view too
		now, members := time.Now(), n.system.Members
		previous, current := crdt.NewInc(now.UnixMilli()-1, 0), crdt.NewInc(now.UnixMilli(), 0)
		peer := gossip.New(gossip.Config{Self: "peer"}, crdt.State{Inc: current, Cells: crdt.NewMapCells()}, nil)
		peer.LinkUp(now, "n", gossip.RoleDirect)
		members.LinkUp(now, "peer", gossip.RoleDirect)
		record, _ := json.Marshal(peers.Record{Inc: current.String(), Previous: previous})
		w := crdt.Write{Key: "peer", Kind: crdt.KindRegister, Flags: crdt.FlagEphemeral, Value: record, HLC: crdt.HLCAt(now.UnixMilli())}
		if _, err := peer.Put(now, w); err != nil {
			t.Fatal(err)
		}
		for range 3 { // several exchanges, because the write is sent only after the handshake
			if frame, ok := members.NextFrame(now, "peer", nil, peers.MaxFrame); ok {
				if err := peer.Step(now, "n", frame); err != nil {
					t.Fatal(err)
				}
			}
			if frame, ok := peer.NextFrame(now, "n", nil, peers.MaxFrame); ok {
				if err := members.Step(now, "peer", frame); err != nil {
					t.Fatal(err)
				}
				n.replicas.FrameApplied(t.Context(), holdings.Members)
			}
		}
		synctest.Wait()
		if state := n.owners.Get(previous).State; state != crdt.OwnerClosed {
			t.Errorf("the previous incarnation has the state %v, want closed", state)
		}
	})
}

func TestAnnouncedKeyspaceWaitsForItsEntry(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		a := started(t, network, Config{Name: "a", HTTP: "off"})
		b := started(t, network, Config{Name: "b", HTTP: "off", Join: []string{a.MeshAddr()}})
		await(t, "b has the cluster's history", func() bool { return Verified(b) })
		a.replicas.SetDisconnected(a.replicas.Get(holdings.Catalog), true)
		if _, err := a.replicas.Open("ks"); err != nil {
			t.Fatal(err)
		}
		await(t, "b has a replica", func() bool { return b.replicas.Get("ks") != nil })
		time.Sleep(5 * time.Second)
		if ops := b.system.Registry.Stats().OpsIssued; ops != 0 {
			t.Errorf("b has made %d writes to the keyspace registry, want none", ops)
		}
		await(t, "b has replaced the missing entry", func() bool {
			_, _, err := b.registry.Read(t.Context(), "ks")
			return err == nil
		})
	})
}

func TestServiceCatalogHasNoClaims(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		cfg := Config{Name: "a", HTTP: "off", DataDir: t.TempDir()}
		a := started(t, network, cfg)
		b := started(t, network, Config{Name: "b", HTTP: "off", Join: []string{a.MeshAddr()}})
		if err := a.Services().Register(t.Context(), client.Service{Name: "web"}, nil); err != nil {
			t.Fatal(err)
		}
		await(t, "a lists b", func() bool { return len(a.directory.View().Holders(client.ServicesKeyspace)) == 1 })
		if err := errors.Join(b.Stop(t.Context()), a.Stop(t.Context())); err != nil {
			t.Fatal(err)
		}
		a = started(t, network, cfg) // without b, it lacks the cluster's history
		time.Sleep(10 * time.Second)
		if claims := CountClaims(a, client.ServicesKeyspace); claims != 0 {
			t.Errorf("got %d claims, want none", claims)
		}
		if err := a.RemoveKeyspace(t.Context(), client.ServicesKeyspace); !errors.Is(err, client.ErrDenied) {
			t.Errorf("got %v from a removal, from which no claim would protect the writes; want ErrDenied", err)
		}
	})
}

// A starting node learns the live incarnations before its topology lists any peer.
func TestStartingNodeIsNotChosenForGarbageCollection(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "n", HTTP: "off"})
		time.Sleep(time.Minute + 100*time.Millisecond) // between two ticks
		if !n.system.Members.Chosen() {
			t.Error("a sole member is not chosen")
		}
		for i := range 100 { // one of these names has a lower hash
			inc := crdt.NewInc(time.Now().UnixMilli()-int64(i), 0)
			n.owners.Set(inc, keyspace.Owner{Name: fmt.Sprint("peer", i), State: crdt.OwnerAlive})
		}
		if n.system.Members.Chosen() {
			t.Error("the node is still chosen")
		}
	})
}
