package node

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
	"github.com/meshkv/meshkv/node/internal/capacity"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "keyspaces of a node: %s", limitsdoc.Count(system.MaxKeyspaces))
	limitsdoc.Check(t, "`--keyspaces`: %s", limitsdoc.Count(replicas.MaxSelected))
	limitsdoc.Check(t, "less than %s free", limitsdoc.Size(capacity.DiskReserve))
}
