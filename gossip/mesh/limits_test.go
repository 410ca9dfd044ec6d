package mesh

import (
	"testing"

	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/testutil/reference"
)

func TestLimitsReference(t *testing.T) {
	reference.Limit(t, "links of a node: %s", reference.Count(defaultMaxLinks))
	reference.Limit(t, "joining nodes at once: %s", reference.Count(swim.MaxServedPushPulls))
	reference.Limit(t, "enroll at one node at once: %s, of which %s", reference.Count(maxEnrollments), reference.Count(maxEnrollments/4))
	reference.Limit(t, "one node forwards: %s, of which %s", reference.Count(maxForwarded), reference.Count(maxForwardedPerSource))
	reference.Limit(t, "one member passes on: %s", reference.Count(maxRendezvousConns/2)) // each relayed stream uses two connections
}
