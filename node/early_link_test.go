package node

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/testnet"
	"github.com/meshkv/meshkv/node/holdings"
)

// Nobody sees an early keyspace: who removed it cannot have seen what is in it.
func TestEarlyKeyspaceIsNotReplicated(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "n", HTTP: "off"})
		if _, err := n.spaces.use("ks"); err != nil {
			t.Fatal(err)
		}
		p := newPeer("peer/1", &mesh.Link{Peer: mesh.Member{Name: "peer", Inc: 1}})
		n.spaces.peers.Store(p.id, p)
		n.spaces.mu.Lock()
		defer n.spaces.mu.Unlock()
		runs := func() bool { _, up := p.up["ks"]; return up }
		for _, in := range []holdings.Input{holdings.Link{Peer: "peer/1"}, holdings.Tell{Peer: "peer/1", Interest: &interest{All: true}}} {
			n.spaces.do(time.Now(), in, nil)
		}
		if runs() {
			t.Errorf("runs over the link: %v", p.up)
		}
		n.spaces.do(time.Now(), holdings.Meet{}, nil)
		if !runs() {
			t.Error("does not run over the link once the catalog is there")
		}
		n.spaces.do(time.Now(), holdings.Unlink{Peer: "peer/1"}, nil)
		n.spaces.peers.Delete(p.id)
	})
}
