package agent

import (
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestProcsFollowTheLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var totals cpuSample
		sample := func() cpuSample {
			mu.Lock()
			defer mu.Unlock()
			totals.at = time.Now()
			return totals
		}
		var quiet atomic.Bool
		quantum := make(chan os.Signal)
		defer close(quantum)
		go procsTuner{sample: sample, quantum: quantum, setQuiet: quiet.Store}.run()

		for _, phase := range []struct {
			name             string
			running, waiting float64 // shares of one CPU
			lasts            time.Duration
			quiet            bool
		}{
			{"start", 0, 0, time.Second, false},
			{"idle", 0.003, 0, 10 * time.Second, true},
			{"light load", 0.1, 0, 10 * time.Second, true},
			{"pause", 0, 0, 10 * time.Second, true},
			{"burst", 1, 0, 2 * loadQuantum, false},
			{"light load after a burst", 0.1, 0, 10 * time.Second, false},
			{"idle again", 0.003, 0, 2 * busyLoadInterval, true},
			{"light load on an overloaded machine", 0.02, 0.4, 10 * time.Second, true},
			{"backlog on an overloaded machine", 0.02, 0.98, time.Second, false},
			{"the backlog persists", 0.02, 0.98, 10 * time.Second, false},
			{"idle at last", 0.003, 0, 2 * busyLoadInterval, true},
		} {
			const step = 5 * time.Millisecond
			for range phase.lasts / step {
				time.Sleep(step)
				before := sample()
				mu.Lock()
				totals.running += time.Duration(phase.running * float64(step))
				totals.waiting += time.Duration(phase.waiting * float64(step))
				mu.Unlock()
				if quiet.Load() && sample().running/loadQuantum != before.running/loadQuantum {
					quantum <- nil
				}
				synctest.Wait()
			}
			if quiet.Load() != phase.quiet {
				t.Errorf("%s: quiet = %t", phase.name, quiet.Load())
			}
		}
	})
}
