package script

import (
	"testing"

	"github.com/meshkv/meshkv/internal/model/scriptcache"
	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "source of a Lua script: %s bytes", limitsdoc.Count(scriptcache.MaxSource))
	limitsdoc.Check(t, "one run of a script: %s instructions, %s, %s allocated, and %s read",
		limitsdoc.Count(fullLimits.Steps), limitsdoc.Duration(fullLimits.Time), limitsdoc.Size(int64(fullLimits.Memory)), limitsdoc.Size(maxRead))
	limitsdoc.Check(t, "long scripts that run at once: %s per node", limitsdoc.Count(maxLongScripts))
	limitsdoc.Check(t, "beyond %s instructions, %s or %s", limitsdoc.Count(quickLimits.Steps), limitsdoc.Duration(quickLimits.Time), limitsdoc.Size(int64(quickLimits.Memory)))
	limitsdoc.Check(t, "script cache: %s of source", limitsdoc.Size(scriptcache.Capacity))
}
