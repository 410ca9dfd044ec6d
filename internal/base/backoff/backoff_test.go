package backoff

import (
	"math"
	"testing"
	"time"
)

func TestNext(t *testing.T) {
	for _, c := range []struct {
		name                     string
		prev, first, limit, want time.Duration
	}{
		{"first delay", 0, 10, 100, 10},
		{"doubles", 10, 10, 100, 20},
		{"just below the limit", 50, 10, 101, 100},
		{"reaches the limit", 51, 10, 101, 101},
		{"stays at the limit", 100, 10, 100, 100},
		{"limit below the first delay", 0, 10, 5, 5},
		{"no overflow", math.MaxInt64 - 1, 10, math.MaxInt64, math.MaxInt64},
	} {
		if got := Next(c.prev, c.first, c.limit); got != c.want {
			t.Errorf("%s: Next(%d, %d, %d) = %d, want %d", c.name, c.prev, c.first, c.limit, got, c.want)
		}
	}
}
