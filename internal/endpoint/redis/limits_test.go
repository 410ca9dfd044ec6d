package redis

import (
	"testing"

	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "one command: %s", limitsdoc.Size(maxCommand))
	limitsdoc.Check(t, "one answer: %s", limitsdoc.Size(maxCollected))
	limitsdoc.Check(t, "`MULTI`: %s commands, and %s", limitsdoc.Count(maxQueued), limitsdoc.Size(maxQueuedBytes))
	limitsdoc.Check(t, "in a strong keyspace: %s keys, and %s of results", limitsdoc.Count(program.MaxSteps), limitsdoc.Size(program.MaxResult))
	limitsdoc.Check(t, "watched keys of a connection: %s", limitsdoc.Count(maxWatched))
	limitsdoc.Check(t, "unread pipeline: %s of commands per connection, and %s per node", limitsdoc.Size(maxReadAhead), limitsdoc.Size(maxTotalReadAhead))
	limitsdoc.Check(t, "remembers: %s per keyspace and node", limitsdoc.Count(maxTrackedKeys))
	limitsdoc.Check(t, "subscriptions of a connection: %s", limitsdoc.Count(maxSubscriptions))
	limitsdoc.Check(t, "cursors of a node: %s", limitsdoc.Count(maxCursors))
}
