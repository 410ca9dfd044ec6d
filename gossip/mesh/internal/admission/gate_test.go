package admission

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestGate(t *testing.T) {
	const atOnce = 4
	for _, c := range []struct {
		name  string
		takes time.Duration
		want  int64
	}{
		{"fast", 10 * time.Millisecond, 100},
		{"overloaded", 600 * time.Millisecond, 5 * atOnce},
		{"stalled peers", time.Minute, 3 * atOnce},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := NewGate(atOnce, 2500*time.Millisecond)
			var served atomic.Int64
			var requests sync.WaitGroup
			for range 100 {
				requests.Go(func() {
					if endTurn, ok := g.Admit(t.Context()); ok {
						defer endTurn()
						served.Add(1)
						time.Sleep(c.takes)
					}
				})
			}
			requests.Wait()
			if got := served.Load(); got != c.want || len(g.served)+len(g.waiting) != 0 {
				t.Errorf("%s: served %d of 100, want %d; %d slots are still taken", c.name, got, c.want, len(g.served)+len(g.waiting))
			}
		})
	}
}
