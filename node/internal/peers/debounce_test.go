package peers

import (
	"slices"
	"testing"
	"time"
)

func TestDebouncer(t *testing.T) {
	var p debouncer
	now := time.Unix(1_700_000_000, 0)
	var got []time.Duration
	for range 5 { // a new change right after each computation
		d := p.next(now)
		got, now = append(got, d/time.Millisecond), now.Add(d)
	}
	if want := []time.Duration{200, 400, 800, 1600, 2000}; !slices.Equal(got, want) {
		t.Errorf("delays during continuous changes: %v ms, want %v", got, want)
	}
	if d := p.next(now.Add(maxDebounce)); d != minDebounce {
		t.Errorf("a single change: %v", d)
	}
}

// A node whose timers fire late gets longer delays, up to a limit.
func TestDebouncerUnderOverload(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	for _, c := range []struct{ late, want time.Duration }{
		{0, minDebounce},
		{time.Millisecond, minDebounce},
		{200 * time.Millisecond, 2 * time.Second},
		{time.Minute, maxOverloadDelay},
	} {
		var p debouncer
		p.fired(now, now.Add(c.late))
		soon := now.Add(c.late + time.Second)
		if d := p.next(soon); d != c.want {
			t.Errorf("%s late: %s, want %s", c.late, d, c.want)
		}
		if d := p.next(soon.Add(time.Hour)); d != minDebounce {
			t.Errorf("an hour later: %s", d)
		}
		p.fired(soon.Add(time.Hour), soon.Add(time.Hour))
		if d := p.next(soon.Add(time.Hour + 3*time.Second)); d != minDebounce {
			t.Errorf("after a punctual timer: %s", d)
		}
	}
}
