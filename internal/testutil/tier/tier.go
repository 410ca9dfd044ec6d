// Package tier sizes tests for the tier they run in.
//
// "make test" and the gate pass -short, which selects the smallest size that catches a test's bug.
// "make test-all" and plain "go test" run the normal size. "make campaign" sets MESH_LONG=1, which
// selects the long variant of a test. See docs/design/testing.md.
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

// Short returns short under "go test -short", and full otherwise. Use it in the tests that take the most CPU time.
func Short[T any](short, full T) T {
	if testing.Short() && !Long() {
		return short
	}
	return full
}

// RequireFull skips a case under "go test -short". Use it only if the test's other cases cover the same code.
func RequireFull(t testing.TB) {
	t.Helper()
	if Short(true, false) {
		t.Skip(`runs in "make test-full"`)
	}
}

// RequireLong skips the test unless it runs as part of the campaign.
func RequireLong(t testing.TB) {
	t.Helper()
	if !Long() {
		t.Skip(`runs in "make campaign" (MESH_LONG=1)`)
	}
}
