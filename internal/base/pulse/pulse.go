// Package pulse aligns periodic work so that an idle process wakes up less often (timer
// coalescing).
//
// The CPU cost of an idle process is dominated by its wakeups, so ten tasks that are
// due at the same moment cost little more than one. Work that tolerates some delay
// therefore runs at wall-clock multiples of its period. Those instants are the same for
// all goroutines, and for all machines with synchronized clocks, so a peer's message
// tends to arrive when the receiver is awake anyway.
package pulse

import "time"

// Beat is the base period to which timers are aligned. It is also the interval between
// the failure detector's (SWIM) probes. All other periodic work has a period of at
// least 2*Beat.
const Beat = 600 * time.Millisecond

// Until returns the time from now to the next wall-clock multiple of the given period.
// It skips a multiple that is less than half a period away, so that a timer that fired
// slightly early does not fire again at once. The result is at most 1.5 periods.
func Until(now time.Time, every time.Duration) time.Duration {
	d := now.Truncate(every).Add(every).Sub(now)
	if d < every/2 {
		d += every
	}
	return d
}
