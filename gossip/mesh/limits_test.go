package mesh

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "links of a node: %s", limitsdoc.Count(defaultMaxLinks))
	limitsdoc.Check(t, "joining nodes at once: %d", maxServedPushPulls)
	limitsdoc.Check(t, "enroll at one node at once: %d, of which %d", maxEnrollments, maxEnrollments/4)
	limitsdoc.Check(t, "one node forwards: %d, of which %d", maxForwarded, maxForwardedPerSource)
	limitsdoc.Check(t, "one member passes on: %s", limitsdoc.Count(maxRendezvousConns/2)) // each relayed stream uses two connections
}
