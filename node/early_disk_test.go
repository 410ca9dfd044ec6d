package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/testnet"
	"github.com/meshkv/meshkv/node/holdings"
)

// Where the disk does not take which keyspaces are early, nobody sees one of them, and the node can still drop it
// and end its links before it stops.
func TestEarlyOnABrokenDisk(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n, err := Start(t.Context(), onNetwork(t, network, Config{Name: "n", HTTP: "off", DataDir: t.TempDir()}))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n.spaces.use("ks"); err != nil {
			t.Fatal(err)
		}
		path := n.inDir("early")
		if err := errors.Join(os.Remove(path), os.MkdirAll(filepath.Join(path, "in the way"), 0o700)); err != nil {
			t.Fatal(err)
		}
		p := newPeer("peer/1", &mesh.Link{Peer: mesh.Member{Name: "peer", Inc: 1}})
		n.spaces.peers.Store(p.id, p)
		n.spaces.mu.Lock()
		do := func(in holdings.Input) error { return n.spaces.do(time.Now(), in, nil).err }
		err = errors.Join(do(holdings.Link{Peer: "peer/1"}), do(holdings.Tell{Peer: "peer/1", Interest: &interest{All: true}}))
		if err != nil {
			t.Error(err)
		}
		if err := do(holdings.Meet{}); err == nil || !n.spaces.early("ks") || p.up["ks"].h != nil {
			t.Errorf("shown to others, err: %v", err)
		}
		if err := errors.Join(do(holdings.Release{Name: "ks"}), do(holdings.Unlink{Peer: "peer/1"})); err != nil || n.spaces.held("ks") != nil {
			t.Errorf("not dropped: %v", err)
		}
		n.spaces.mu.Unlock()
		n.spaces.peers.Delete(p.id)
		<-n.Done()
		if err := n.Err(); !errors.Is(err, ErrDataDir) {
			t.Errorf("the node ends with %v, want %v", err, ErrDataDir)
		}
	})
}
