package api_test

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
)

func TestSuppliedSecretNeedsUpgradedMembers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		for level, want := range map[int]error{protocol.SuppliedSecrets - 1: client.ErrNotUpgraded, protocol.SuppliedSecrets: nil} {
			server := serve(t, s.listen(), s.node, api.Options{Security: s.vault, ProtocolVersion: func() int { return level }})
			change := &client.AccessChange{Read: []string{"k"}, Secret: "9b2f6c1e-47d3-4a85-b0e9-5c7d81f3a624"}
			if _, err := server.Call(t.Context(), &client.Call{Op: client.OpChangeAccess, Key: "web", Access: change}); !errors.Is(err, want) {
				t.Errorf("level %d: got %v, want %v", level, err, want)
			}
		}
	})
}
