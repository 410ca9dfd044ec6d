package summary

import (
	"math"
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

// A Skew estimates how far a peer's wall clock is ahead of ours. The zero value has no sample.
type Skew struct {
	offset    time.Duration
	sample    time.Duration // the lower bound for offset that the last summary gave
	changedAt int64         // when offset last changed noticeably, or 0
	sampledAt int64
}

// Offset returns the estimate, and for how long the summaries have shown about the same.
func (s *Skew) Offset() (offset, age time.Duration) {
	return s.offset, time.Duration(s.sampledAt - s.changedAt)
}

// IsLarge reports whether the clocks differ by more than the estimate's usual error.
func (s *Skew) IsLarge() bool { return s.offset.Abs() > minQueueing }

// Update takes the wall clock of a summary, in Unix milliseconds, and the local one in nanoseconds.
//
// The offset is at least the difference between wallMs and our clock, and exceeds it by the
// summary's delay. On a fast link, that delay is taken to be half a round trip. On a slow link,
// the round-trip time may be outdated or asymmetric, so it only bounds the delay, and the
// estimate moves no further than the bounds require.
//
// A summary that has waited in a queue makes the peer's clock seem behind. Unlike a clock
// offset, that delay varies, so such a sample counts only if it repeats the previous one.
func (s *Skew) Update(now int64, wallMs uint64, wallNs int64, rtt time.Duration) {
	wallMs = min(wallMs, math.MaxInt64/uint64(time.Millisecond))
	atLeast := time.Duration(wallMs)*time.Millisecond - time.Duration(wallNs)
	sample := atLeast + rtt/2
	if rtt > minQueueing {
		sample = min(max(s.offset, atLeast), atLeast+rtt)
	}
	repeated := (atLeast - s.sample).Abs() <= max(maxClockJitter, min(rtt/4, minQueueing))
	previous := s.offset
	if mayBeQueued := sample < -minQueueing && sample >= -maxQueueing; !mayBeQueued || repeated {
		s.offset = sample
	}
	if s.changedAt == 0 || (s.offset-previous).Abs() > minQueueing/2 {
		s.changedAt = now
	}
	s.sample, s.sampledAt = atLeast, now
}
