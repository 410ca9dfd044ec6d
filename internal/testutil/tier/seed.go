package tier

import (
	"math/rand/v2"
	"testing"
)

// Seed returns a seed for a randomized test, and logs it. The seed is fixed, so
// that a run can be repeated, except in the campaign, which searches for new
// failures with fresh seeds. A test with a statistical threshold can fail on an
// unlucky seed, and should use a constant instead.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := Size(1, 1+rand.Uint64N(1e12))
	t.Logf("seed %d", seed)
	return seed
}

// Rand returns a generator that is seeded by [Seed].
func Rand(t testing.TB) *rand.Rand {
	t.Helper()
	return rand.New(rand.NewPCG(Seed(t), 1))
}
