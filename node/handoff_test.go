package node

import (
	"context"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

func putAlone(t *testing.T, n *Node) error {
	t.Helper()
	ks := open(t, n, "left")
	_, err := ks.Put(t.Context(), "k", []byte("v"), nil)
	return err
}

// If a leave is aborted after the handoff, the node accepts writes again.
func TestHandoffIsUndone(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "a"})
		if err := putAlone(t, n); err != nil {
			t.Fatal(err)
		}
		undo, err := n.handoff.HandOffAll(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if putAlone(t, n) == nil {
			t.Error("the node accepts writes after the handoff")
		}
		undo()
		if err := putAlone(t, n); err != nil {
			t.Error(err)
		}
	})
}

// A rescue that finds no peer to take the data fails instead of hanging.
func TestRescueEnds(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "a", DataDir: t.TempDir()})
		if err := putAlone(t, n); err != nil {
			t.Fatal(err)
		}
		if err := n.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if n.serveOnceMore(ctx) == nil {
			t.Error("the rescue succeeded without a peer")
		}
	})
}
