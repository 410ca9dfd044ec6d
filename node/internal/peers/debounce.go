package peers

import (
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
)

const (
	// minDebounce is how long the node waits after a change of members or replicas before
	// it recomputes its topology (the sets of peers to link to). Changes tend to come
	// in bursts, and the wait lets one computation cover a whole burst.
	minDebounce = 200 * time.Millisecond
	// maxDebounce is the limit to which the delay grows while changes continue.
	// Recomputing less often saves work, because each computation may open and close
	// links.
	maxDebounce = 2 * time.Second
	// A timer that fires late shows that the machine is short of CPU time, so
	// recomputing should wait longer. The delay is then at least overloadFactor times
	// the timer's lag, up to maxOverloadDelay.
	overloadFactor   = 10
	maxOverloadDelay = 5 * time.Second
)

// A debouncer computes the delay between a change and the next computation of the
// topology. An isolated change gets a short delay. While changes continue, the delay
// doubles.
type debouncer struct {
	delay    time.Duration // the previous delay
	delayEnd time.Time     // when the previous delay was due to end
	timerLag time.Duration // how late the timer last fired
	firedAt  time.Time     // when the timer last fired
}

// fired records that the timer has fired. The arguments are the time for which the
// timer was set, and the time at which it actually fired.
func (d *debouncer) fired(due, now time.Time) { d.timerLag, d.firedAt = now.Sub(due), now }

// next returns the delay for a change that happens at now.
func (d *debouncer) next(now time.Time) time.Duration {
	if now.Sub(d.delayEnd) >= maxDebounce {
		d.delay = 0
	}
	if now.Sub(d.firedAt) >= maxOverloadDelay { // the lag is too old to indicate overload
		d.timerLag = 0
	}
	d.delay = backoff.Next(d.delay, minDebounce, maxDebounce)
	d.delay = max(d.delay, min(overloadFactor*d.timerLag, maxOverloadDelay))
	d.delayEnd = now.Add(d.delay)
	return d.delay
}
