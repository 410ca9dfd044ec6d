package replica

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/limitsdoc"
)

func TestLimitsAreDocumented(t *testing.T) {
	limitsdoc.Check(t, "history: %s, %s of the quota", limitsdoc.Duration(historyAge), limitsdoc.Fraction(historyShare))
}
