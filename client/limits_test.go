package client

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "election or pool: 1 to %s bytes", limitsdoc.Count(MaxKey))
	limitsdoc.Check(t, "keyspace name: 1 to %s", limitsdoc.Count(maxKeyspaceName))
	limitsdoc.Check(t, "nested up to %s deep", limitsdoc.Count(MaxFields))
	limitsdoc.Check(t, "the newest %s entries", limitsdoc.Count(MaxLogCap))
	limitsdoc.Check(t, "one update: %s changes", limitsdoc.Count(MaxUpdateChanges))
	limitsdoc.Check(t, "`acks`: 1 to %s", limitsdoc.Count(MaxAcks))
	limitsdoc.Check(t, "addresses of one Go client: %s", limitsdoc.Count(maxAddrs))
}
