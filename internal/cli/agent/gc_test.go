package agent

import (
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"
)

func TestGCPercentFor(t *testing.T) {
	for _, c := range []struct {
		live, scannable, headroom uint64 // MiB
		percent                   int
	}{
		{16, 16, 32, 200},
		{64, 64, 32, 50},
		{1024, 1024, 32, gcPercent},
		{1024, 512, 32, gcPercent / 2},
		{1024, 8, 32, minGCPercent},
		{0, 0, 32, 800}, // before the first collection
	} {
		if got := gcPercentFor(heapSample{live: c.live << 20, scannable: c.scannable << 20}, c.headroom<<20); got != c.percent {
			t.Errorf("%+v: got %d %%", c, got)
		}
	}
}

func TestGCHeadroomFollowsAllocationRate(t *testing.T) {
	start := time.Now()
	g := gcTuner{startupEnd: start.Add(startupPeriod)}
	for _, c := range []struct {
		name                       string
		at, elapsed                time.Duration
		scannable, allocated, want uint64
	}{
		{"starting", time.Second, time.Second, 0, 1 << 20, startupGCHeadroom},
		{"just started", 32 * time.Second, 32 * time.Second, 0, 8 << 20, 1 << 20},
		{"idle", time.Hour, 128 * time.Second, 0, 4 << 20, 960 << 10},
		{"starved of CPU", time.Hour, 4 * time.Second, 0, 4 << 20, busyGCHeadroom},
		{"busy", time.Hour, time.Second, 1 << 30, 5 << 20, 20 << 20},
		{"busy with few pointers", time.Hour, time.Second, 8 << 20, 50 << 20, busyGCHeadroom},
		{"busy with more pointers", time.Hour, time.Second, 40 << 20, 50 << 20, 40 << 20},
		{"busy with many pointers", time.Hour, time.Second, 1 << 30, 50 << 20, maxGCHeadroom},
		{"large values", time.Hour, time.Second, 8 << 20, 200 << 20, 40 << 20},
		{"saturated", time.Hour, 0, 0, 5 << 20, maxGCHeadroom},
	} {
		g.last = heapSample{at: start.Add(c.at - c.elapsed), allocated: 1 << 30}
		if got := g.headroom(heapSample{at: start.Add(c.at), scannable: c.scannable, allocated: 1<<30 + c.allocated}); got != c.want {
			t.Errorf("%s: got %d bytes, want %d", c.name, got, c.want)
		}
	}
}

// After startup the agent returns unused memory to the OS, unless its heap is so large
// that this would be slow.
func TestMemoryReleasedAfterStartup(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	for _, c := range []struct {
		held  int
		given uint32
	}{{0, 1}, {2 * maxHeapForRelease, 0}} {
		held := make([]byte, c.held)
		runtime.GC()
		synctest.Test(t, func(t *testing.T) {
			forced := func() uint32 {
				var m runtime.MemStats
				runtime.ReadMemStats(&m)
				return m.NumForcedGC
			}
			releaseAfterStartup()
			before := forced()
			synctest.Sleep(startupPeriod + time.Second)
			if got := forced() - before; got != c.given {
				t.Errorf("%d MiB live: memory was released %d times, want %d", c.held>>20, got, c.given)
			}
		})
		runtime.KeepAlive(held)
	}
}
