package keyspace

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "value: %s bytes", limitsdoc.Count(MaxValueBytes))
	limitsdoc.Check(t, "more than %s ahead", limitsdoc.Duration(MaxClockDrift))
	limitsdoc.Check(t, "wait for `acks`: %s", limitsdoc.Count(maxWaiting))
}
