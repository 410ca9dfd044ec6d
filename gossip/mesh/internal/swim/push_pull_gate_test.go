package swim

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestPushPullGate(t *testing.T) {
	for _, c := range []struct {
		name  string
		takes time.Duration
		want  int64
	}{
		{"fast", 10 * time.Millisecond, 100},
		{"overloaded", 600 * time.Millisecond, 5 * MaxServedPushPulls},
		{"stalled peers", time.Minute, 3 * MaxServedPushPulls},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newPushPullGate()
			var served atomic.Int64
			var requests sync.WaitGroup
			for range 100 {
				requests.Go(func() {
					conn, _ := net.Pipe()
					conn, ok := g.admit(t.Context(), conn)
					defer conn.Close()
					if ok {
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
