package node

import (
	"path/filepath"
	"testing"

	"github.com/meshkv/meshkv/internal/testnet"
)

// A rescue may be killed: the directory keeps the name of its node all the same, and the next start knows whom to close.
func TestStandInLeavesTheDirectoryItsName(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		dir := t.TempDir()
		n := started(t, network, Config{Name: "b.00000001", of: "b", DataDir: dir, HTTP: "off"})
		if last, err := readIncarnation(filepath.Join(dir, incarnationFile)); err != nil || last != (incarnation{"b", n.env.Inc}) {
			t.Errorf("the directory is that of %+v: %v", last, err)
		}
	})
}
