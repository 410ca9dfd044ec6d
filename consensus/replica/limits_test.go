package replica

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/reference"
)

func TestLimitsReference(t *testing.T) {
	reference.Limit(t, "reads by revision: %s, %s of the quota", reference.Duration(historyAge), reference.Fraction(historyShare))
}
