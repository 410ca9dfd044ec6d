package feed

import (
	"testing"

	"github.com/meshkv/meshkv/internal/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "%s or %s a keyspace", limitsdoc.Count(MaxChanges), limitsdoc.Size(maxLogBytes))
}
