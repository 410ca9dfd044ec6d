package mesh

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "links of a node: %s", limitsdoc.Count(defaultMaxLinks))
	limitsdoc.Check(t, "one member passes on: %s", limitsdoc.Count(maxRendezvousConns/2)) // each relayed stream uses two connections
}
