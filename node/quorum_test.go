package node

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/testnet"
)

// A node that has just started has met nobody yet, which says nothing about majorities.
func TestStartWarnsOfNoMajority(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "a"})
		n.strongs.entries.Store("locks", host.Entry{Keyspace: placement.Keyspace{
			Name: "locks", Started: true, Members: []placement.Replica{{Server: "s1"}, {Server: "s2"}, {Server: "s3"}},
		}})
		if got := n.strongs.quorumWarnings(n.started.Add(time.Second)); len(got) != 0 {
			t.Errorf("after a second: got %v, want nothing", got)
		}
		wantTexts(t, "later", n.strongs.quorumWarnings(n.started.Add(quorumAfter)), []string{"(locks)…no answer from s1, s2 and s3"})
	})
}

// The catalog may not have noted yet that a keyspace has started when its voters fail, and then it never does.
func TestMajorityIsMissedBeforeTheStartIsNoted(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "a"})
		n.strongs.entries.Store("locks", host.Entry{Keyspace: placement.Keyspace{
			Name: "locks", Members: []placement.Replica{{Server: "s1"}, {Server: "s2"}, {Server: "s3"}},
		}})
		wantTexts(t, "not started", n.strongs.quorumWarnings(n.started.Add(quorumAfter)), []string{"(locks)…no answer from s1, s2 and s3"})
	})
}
