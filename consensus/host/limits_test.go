package host

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "strong keyspaces of a cluster: %s", limitsdoc.Count(maxKeyspaces))
	limitsdoc.Check(t, "in one Raft log: %s", limitsdoc.Count(logKeyspaces))
	limitsdoc.Check(t, "%s of its memory", limitsdoc.Fraction(historyPart))
}
