package commands

import (
	"strings"
	"testing"
)

// The image's health check must not get a container killed whose agent it does not find.
func TestHealthcheckWithoutAgent(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		if out := bed.must("healthcheck"); !strings.HasPrefix(out, "not checked") {
			t.Errorf("got %q, want a note that nothing was checked", out)
		}
	})
}
