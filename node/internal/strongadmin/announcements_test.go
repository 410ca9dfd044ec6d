package strongadmin

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A first call announces a keyspace for 3 s. A second call starts after 1 s.
func TestConcurrentCallsShareAnAnnouncement(t *testing.T) {
	first := placement.Keyspace{Name: "ks", Gen: 1, Epoch: 1}
	for name, c := range map[string]struct {
		second                      placement.Keyspace
		firstTimeout, secondTimeout time.Duration
		wantRuns                    int32
		wantWait                    time.Duration
	}{
		"same keyspace":   {first, time.Hour, time.Hour, 1, 2 * time.Second},
		"first gives up":  {first, 2 * time.Second, time.Hour, 2, 4 * time.Second},
		"second gives up": {first, time.Hour, time.Second, 1, time.Second},
		"other keyspace":  {placement.Keyspace{Name: "other", Gen: 1, Epoch: 1}, time.Hour, time.Hour, 2, 3 * time.Second},
		"created again":   {placement.Keyspace{Name: "ks", Gen: 2, Epoch: 1}, time.Hour, time.Hour, 2, 3 * time.Second},
		"recovered":       {placement.Keyspace{Name: "ks", Gen: 1, Epoch: 2}, time.Hour, time.Hour, 2, 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var a announcements
				var runs atomic.Int32
				call := func(ks placement.Keyspace, timeout time.Duration) {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					a.share(ctx, ks, func() { runs.Add(1); _ = wait.Sleep(ctx, 3*time.Second) })
				}
				go call(first, c.firstTimeout)
				time.Sleep(time.Second)
				start := time.Now()
				call(c.second, c.secondTimeout)
				if waited := time.Since(start); runs.Load() != c.wantRuns || waited != c.wantWait {
					t.Errorf("%d announcements, and the second call took %v; want %d and %v", runs.Load(), waited, c.wantRuns, c.wantWait)
				}
			})
		})
	}
}
