package transfer_test

import (
	"testing"

	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// From any initial state, a merge makes the keyspace match the file, and a second merge
// changes nothing. Without exact, other keys are kept.
func TestMergerMatchesFile(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ks, err := cluster.Start(node.Config{Name: "host-1"}).Node.Keyspace(t.Context(), "net")
		if err != nil {
			t.Fatal(err)
		}
		transfer.CheckMergerMatchesFile(t, &bulk.Target{Conn: new(bulk.Conn), Keyspace: ks})
	})
}
