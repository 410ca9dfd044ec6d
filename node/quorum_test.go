package node

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// quorumGrace is how long after its start a node begins to warn about lost quorums.
const quorumGrace = 5 * time.Second

// learnUnreachableKeyspace makes n believe in a keyspace "locks" whose voters it cannot reach.
func learnUnreachableKeyspace(n *Node, started bool) {
	n.strong.Learn(host.Entry{Keyspace: placement.Keyspace{
		Name: "locks", Started: started, Members: []placement.Replica{{Server: "s1"}, {Server: "s2"}, {Server: "s3"}},
	}})
}

func wantQuorumWarning(t *testing.T, n *Node) {
	t.Helper()
	got := n.health.QuorumWarnings(n.started.Add(quorumGrace))
	if len(got) != 1 || !strings.Contains(got[0].String(), "(locks)") || !strings.Contains(got[0].String(), "no answer from s1, s2 and s3") {
		t.Errorf("got warnings %q, want one that names the keyspace and its voters", got)
	}
}

// A node that has just started has not reached any server yet, which does not indicate a lost quorum.
func TestNoQuorumWarningRightAfterStart(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "a"})
		learnUnreachableKeyspace(n, true)
		if got := n.health.QuorumWarnings(n.started.Add(time.Second)); len(got) != 0 {
			t.Errorf("after a second: got %v, want no warning", got)
		}
		wantQuorumWarning(t, n)
	})
}

// If the voters fail before the placement table has marked their keyspace as started,
// it never will. The node must warn anyway.
func TestQuorumWarningForUnstartedKeyspace(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "a"})
		learnUnreachableKeyspace(n, false)
		wantQuorumWarning(t, n)
	})
}
