package node_test

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// ForceLeave closes the incarnation of a failed member on all nodes, so its ephemeral
// keys are deleted and not just hidden.
func TestForceLeave(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 3)
		mustPut(t, open(t, nodes[2], "ks"), "bound", "v", &client.PutOptions{Ephemeral: true})
		for _, n := range nodes[:2] {
			nodetest.Await(t, "the key is everywhere", func() bool { return value(open(t, n, "ks"), "bound") == "v" })
		}
		if err := nodes[0].Node.ForceLeave(t.Context(), "n3"); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("alive: got %v, want ErrBadRequest", err)
		}
		if err := nodes[0].Node.ForceLeave(t.Context(), "unknown"); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("unknown: got %v, want ErrNotFound", err)
		}
		nodes[2].Stop()
		nodetest.Await(t, "n3 has failed", func() bool { return listedMember(t, nodes[0], "n3").Status == client.MemberFailed })
		if err := nodes[0].Node.ForceLeave(t.Context(), "n3"); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes[:2] {
			nodetest.Await(t, "the ephemeral key of n3 is deleted", func() bool {
				info, err := open(t, n, "ks").Info(t.Context())
				return err == nil && info.Cells == 0
			})
		}
	})
}
