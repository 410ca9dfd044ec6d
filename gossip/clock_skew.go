package gossip

import (
	"slices"
	"time"
)

// minNeighbors is the number of peer clocks needed to conclude that the local clock is
// wrong.
const minNeighbors = 3

// ClockOff checks whether the local clock is wrong. Each element of offsets says how
// far one neighbor's clock is ahead of the local clock. ClockOff returns the median
// offset, and reports whether the median's magnitude exceeds limit. With fewer than
// three neighbors it always reports false, because it is unclear whose clock is wrong.
// For an even number of offsets, the median is the middle value that is closer to zero.
func ClockOff(offsets []time.Duration, limit time.Duration) (median time.Duration, off bool) {
	if len(offsets) == 0 {
		return 0, false
	}
	sorted := slices.Sorted(slices.Values(offsets))
	median = sorted[(len(sorted)-1)/2]
	if other := sorted[len(sorted)/2]; other.Abs() < median.Abs() {
		median = other
	}
	return median, len(offsets) >= minNeighbors && median.Abs() > limit
}
