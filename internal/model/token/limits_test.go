package token

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "consistency token of a client session: %s bytes", limitsdoc.Count(MaxBytes))
}
