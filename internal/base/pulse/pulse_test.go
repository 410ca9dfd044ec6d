package pulse

import (
	"testing"
	"time"
)

func TestUntil(t *testing.T) {
	at := func(ms int) time.Time {
		return time.Date(2030, 1, 2, 3, 4, 5, ms*int(time.Millisecond), time.UTC)
	}
	for _, c := range []struct {
		ms   int
		want time.Duration
	}{
		{0, time.Second},
		{1, 999 * time.Millisecond},
		{500, 500 * time.Millisecond},
		{501, 1499 * time.Millisecond},
		{999, 1001 * time.Millisecond}, // the timer fired slightly early
	} {
		if got := Until(at(c.ms), time.Second); got != c.want {
			t.Errorf("%d ms after a whole second: got %s, want %s", c.ms, got, c.want)
		}
	}
	if got := Until(at(100), 5*time.Second); got != 4900*time.Millisecond {
		t.Errorf("got %s, want 4.9 s", got)
	}
}
