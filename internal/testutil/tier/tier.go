// Package tier sizes tests for the tier they run in.
//
// "make test" and "make test-harness" run the tests without a build tag.
// "make test-all" adds the race detector and the files tagged "integration".
// "make campaign" also sets MESH_LONG=1, which selects the long variant of a
// test. See docs/design/testing.md.
package tier

import (
	"os"
	"testing"
)

// Long reports whether the tests run as part of the campaign.
func Long() bool { return os.Getenv("MESH_LONG") != "" }

// Size returns long in the campaign and normal otherwise. Use it for numbers of
// seeds, steps and nodes.
func Size[T any](normal, long T) T {
	if Long() {
		return long
	}
	return normal
}

// RequireLong skips the test unless it runs as part of the campaign.
func RequireLong(t testing.TB) {
	t.Helper()
	if !Long() {
		t.Skip(`runs in "make campaign" (MESH_LONG=1)`)
	}
}
