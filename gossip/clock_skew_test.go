package gossip

import (
	"math"
	"testing"
	"time"
)

func TestClockOff(t *testing.T) {
	const limit = 2500 * time.Millisecond
	s := func(seconds ...float64) (all []time.Duration) {
		for _, x := range seconds {
			all = append(all, time.Duration(x*float64(time.Second)))
		}
		return all
	}
	tests := []struct {
		name    string
		offsets []time.Duration
		median  time.Duration
		off     bool
	}{
		{"no neighbors", nil, 0, false},
		{"two neighbors are too few", s(10, 10), 10 * time.Second, false},
		{"three agree that we are behind", s(10, 9, 11), 10 * time.Second, true},
		{"three agree that we are ahead", s(-3, -2.6, -9), -3 * time.Second, true},
		{"one of three is wrong", s(3600, 0.1, -0.1), 100 * time.Millisecond, false},
		{"at the limit", s(2.5, 2.5, 2.5), limit, false},
		{"half of four", s(9, 9, 0, 0), 0, false},
		{"half of four, the other way", s(-9, -9, 0, 0), 0, false},
		{"three of four", s(9, 9, 9, 0), 9 * time.Second, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if median, off := ClockOff(tt.offsets, limit); median != tt.median || off != tt.off {
				t.Errorf("got %s, %v; want %s, %v", median, off, tt.median, tt.off)
			}
		})
	}
}

// A summary lets the receiver estimate the offset of the sender's clock.
func TestClockOffsetOfPeer(t *testing.T) {
	a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
	ahead := start.Add(7 * time.Second)
	a.LinkUp(start, "b", RoleDirect)
	b.LinkUp(ahead, "a", RoleDirect)
	a.SetRTT("b", 100*time.Millisecond)
	frame, _ := b.NextFrame(ahead, "a", nil, 1<<16)
	mustStep(t, a, start, "b", frame)
	if l := a.Links()[0]; !l.Heard || l.ClockOffset != 7050*time.Millisecond {
		t.Fatalf("offset %s, want 7.05 s", l.ClockOffset)
	}
	a.links["b"].skew.Update(a.nowNs, math.MaxUint64, start.UnixNano(), 0)
	if l := a.Links()[0]; l.ClockOffset < 0 {
		t.Errorf("the largest possible wall time overflowed the offset to %s", l.ClockOffset)
	}
}

// Timers keep running after the wall clock is set back by an hour.
func TestTimersSurviveClockStepBack(t *testing.T) {
	a, b, c := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{}), newReplicator("c", 3, Limits{})
	linkUp(start, a, b)
	linkUp(start, b, c)
	now := run(t, start, 5*time.Second, a, b, c)
	now = now.Add(-time.Hour)
	d := mustPut(t, a, now, "x")
	run(t, now, 10*time.Second, a, b, c)
	if !c.Replica().Clock().Contains(d) {
		t.Error("c lacks the write 10 s after the clock was set back")
	}
}
