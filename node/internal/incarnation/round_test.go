package incarnation

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

func TestRoundBacklog(t *testing.T) {
	var r round
	start := time.Unix(1_800_000_000, 0)
	for minute, step := range []struct {
		seal     []crdt.Inc
		blocking bool
		due      bool
		overdue  time.Duration
	}{
		{nil, false, false, 0},
		{[]crdt.Inc{5, 6}, false, false, 0}, // less than a batch
		{[]crdt.Inc{5, 6}, true, true, 0},
		{[]crdt.Inc{5, 6, 7}, false, true, time.Minute},
		{[]crdt.Inc{4, 5, 6, 7}, false, true, 2 * time.Minute},
		{[]crdt.Inc{7, 8, 9}, false, true, 0}, // progress
		{[]crdt.Inc{9}, false, false, 0},
	} {
		now := start.Add(time.Duration(minute) * time.Minute)
		due := r.noteBacklog(now, crdt.Proposal{Seal: step.seal}, step.blocking, 3*membersPerClosed)
		if due != step.due || r.overdue(now) != step.overdue {
			t.Errorf("minute %d: due %v for %v, want %v for %v", minute, due, r.overdue(now), step.due, step.overdue)
		}
	}
}
