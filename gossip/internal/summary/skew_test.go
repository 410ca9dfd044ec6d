package summary

import (
	"testing"
	"time"
)

// Summaries that arrive late are not mistaken for a clock offset.
func TestClockOffsetIgnoresQueueing(t *testing.T) {
	const ms = time.Millisecond
	var s Skew
	start := time.Unix(1_800_000_000, 0)
	for i, step := range []struct{ offset, delay, rtt, want time.Duration }{
		{delay: 4600 * ms},
		{delay: 3100 * ms},
		{rtt: 8000 * ms}, // the smoothed round-trip time lags behind
		{offset: -4000 * ms},
		{offset: -4000 * ms, delay: 10 * ms, rtt: 20 * ms, want: -4000 * ms},
		{offset: -4000 * ms, delay: 5000 * ms, want: -4000 * ms},
		{want: 0},
		{offset: -time.Hour, want: -time.Hour},
		{want: 0},
		// A link that is always slow.
		{delay: 750 * ms, rtt: 1500 * ms},
		{offset: 10_000 * ms, delay: 750 * ms, rtt: 1500 * ms, want: 9250 * ms},
		{offset: -10_000 * ms, delay: 750 * ms, rtt: 1500 * ms, want: 9250 * ms},
		{offset: -10_000 * ms, delay: 1000 * ms, rtt: 1500 * ms, want: -9500 * ms},
		{delay: 750 * ms, rtt: 1500 * ms, want: -750 * ms},
	} {
		s.Update(int64(i+1), uint64(start.Add(step.offset).UnixMilli()), start.Add(step.delay).UnixNano(), step.rtt)
		if s.offset != step.want {
			t.Errorf("step %d: offset %v, want %v", i, s.offset, step.want)
		}
	}
}
