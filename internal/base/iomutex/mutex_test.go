package iomutex

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Each goroutine sleeps while it holds the mutex, which would deadlock the bubble
// with a sync.Mutex.
func TestHoldersTakeTurnsInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			m  Mutex
			wg sync.WaitGroup
		)
		start := time.Now()
		for range 10 {
			wg.Go(func() {
				m.Lock()
				defer m.Unlock()
				time.Sleep(time.Hour)
			})
		}
		wg.Wait()
		if took := time.Since(start); took != 10*time.Hour {
			t.Errorf("ten holders took %v, want 10h", took)
		}
	})
}
