package node_test

import (
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/clienttest"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// TestStrongConformance runs the conformance suite for strong keyspaces on a single
// embedded server.
func TestStrongConformance(t *testing.T) {
	t.Parallel()
	runCases(t, clienttest.StrongCases(), func(t *testing.T, cluster *nodetest.Cluster) client.Strong {
		return must(startServer(t, cluster).Node.Strong(t.Context(), "strong"))
	})
}
