// Package backoff computes exponential backoff delays. It reads no clock and draws no
// random numbers, so code that runs in deterministic simulations can use it. Callers
// that need jitter add it to the result.
package backoff

// Next returns the delay that follows the delay prev. The result is 2*prev, clamped to
// the range [first, limit]. Pass zero as prev to get the first delay. If limit < first,
// the result is limit.
func Next[D ~int64](prev, first, limit D) D {
	if prev > limit/2 { // also keeps 2*prev from overflowing
		return limit
	}
	return min(max(2*prev, first), limit)
}
