// Package alloctest limits the heap allocations of hot paths in tests. Unlike timings,
// allocation counts do not depend on the speed or the load of the machine.
package alloctest

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

const runs = 1000

// Calls is the number of times that AtMost calls its function, including one warm-up call.
const Calls = runs + 1

// AtMost fails the test if op allocates more than limit times per call. It logs the count,
// which is an average rounded down, so the occasional growth of a buffer does not count.
//
// The count includes the allocations of all goroutines, so the test must not be parallel.
// Under the race detector, which changes the counts, AtMost skips the test.
func AtMost(t testing.TB, what string, limit int, op func() error) {
	t.Helper()
	if tier.Race {
		t.Skip("the race detector changes allocation counts")
	}
	got := int(testing.AllocsPerRun(runs, func() {
		if err := op(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}))
	if got > limit {
		t.Errorf("%s: %d allocations, want at most %d", what, got, limit)
		return
	}
	t.Logf("%s: %d allocations, limit %d", what, got, limit)
}
