package node

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node/internal/incarnation"
)

// A rescue runs a node under a temporary name, and may be killed. The data directory must
// still record the original name, so that the next start closes the right incarnation.
func TestRescueKeepsTheNodeName(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		dir := t.TempDir()
		n := started(t, network, Config{Name: "b.00000001", dataDirName: "b", DataDir: dir, HTTP: "off"})
		if name, inc, err := incarnation.Last(dir); err != nil || name != "b" || inc != n.env.Inc {
			t.Errorf("the directory records node %q, incarnation %v: %v", name, inc, err)
		}
	})
}
