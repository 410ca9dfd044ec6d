package strong

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "first released version: %s bytes", limitsdoc.Count(FirstValueBytes))
}
