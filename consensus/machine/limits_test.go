package machine

import (
	"testing"

	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "quota: %s by default", limitsdoc.Size(DefaultQuota))
	limitsdoc.Check(t, "transaction: %s comparisons and operations, %s deep", limitsdoc.Count(MaxTxnOps), limitsdoc.Count(MaxTxnDepth))
	limitsdoc.Check(t, "of body, %s read", limitsdoc.Size(MaxResult))
	limitsdoc.Check(t, "Consul endpoint: %s KiB", limitsdoc.Count(MaxLongKey>>10))
	limitsdoc.Check(t, "block: %s steps", limitsdoc.Count(program.MaxSteps))
	limitsdoc.Check(t, "scan %s keys and return %s", limitsdoc.Count(program.MaxVisited), limitsdoc.Size(program.MaxResult))
	limitsdoc.Check(t, "wait for one lock: %s", limitsdoc.Count(MaxWaiters))
	limitsdoc.Check(t, "in strong keyspaces %s", limitsdoc.Size(MaxValue))
	limitsdoc.Check(t, "label of an allocation: %s bytes", limitsdoc.Count(MaxLabel))
	limitsdoc.Check(t, "request ids: the %s used last", limitsdoc.Count(MaxClients))
	limitsdoc.Check(t, "%s calls of one Go client", limitsdoc.Count(RequestWindow))
}
