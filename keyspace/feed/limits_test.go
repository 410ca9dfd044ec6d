package feed

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "%s or %s a keyspace", limitsdoc.Count(MaxChanges), limitsdoc.Size(maxLogBytes))
	limitsdoc.Check(t, "the newest %s, and all of the last %s", limitsdoc.Count(historyChanges), limitsdoc.Duration(historyAge))
}
