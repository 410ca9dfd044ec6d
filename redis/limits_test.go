package redis

import (
	"testing"

	"github.com/meshkv/meshkv/internal/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "one command: %s", limitsdoc.Size(maxCommand))
	limitsdoc.Check(t, "one answer: %s", limitsdoc.Size(maxCollected))
	limitsdoc.Check(t, "`MULTI`: %s commands", limitsdoc.Count(maxQueued))
	limitsdoc.Check(t, "subscriptions of a connection: %s", limitsdoc.Count(maxSubscriptions))
	limitsdoc.Check(t, "cursors of a node: %s", limitsdoc.Count(maxCursors))
}
