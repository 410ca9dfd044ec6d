package gossip

import (
	"math"
	"slices"
	"time"
)

const (
	// A summary or a round trip that seems to take between minQueueing and maxQueueing
	// may have waited in a queue.
	minQueueing = time.Second
	maxQueueing = 30 * time.Second
	// maxClockJitter is how much two samples of the same clock offset may differ.
	maxClockJitter = 200 * time.Millisecond
)

// updateClockOffset estimates how far the peer's clock is ahead of ours. wallMs is the
// time that the peer reported, in Unix milliseconds.
//
// The offset is at least the difference between wallMs and our clock, and exceeds it by the
// summary's delay. On a fast link, that delay is taken to be half a round trip. On a slow link,
// the round-trip time may be outdated or asymmetric, so it only bounds the delay, and the
// estimate moves no further than the bounds require.
//
// A summary that has waited in a queue makes the peer's clock seem behind. Unlike a clock
// offset, that delay varies, so such a sample counts only if it repeats the previous one.
func (l *link) updateClockOffset(wallMs uint64, nowNs int64) {
	wallMs = min(wallMs, math.MaxInt64/uint64(time.Millisecond))
	atLeast := time.Duration(wallMs)*time.Millisecond - time.Duration(nowNs)
	sample := atLeast + l.rtt/2
	if l.rtt > minQueueing {
		sample = min(max(l.clockOffset, atLeast), atLeast+l.rtt)
	}
	repeated := (atLeast - l.clockSample).Abs() <= max(maxClockJitter, min(l.rtt/4, minQueueing))
	if mayBeQueued := sample < -minQueueing && sample >= -maxQueueing; !mayBeQueued || repeated {
		l.clockOffset = sample
	}
	l.clockSample = atLeast
}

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
