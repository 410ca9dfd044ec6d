package fanout

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestGroupRunsUpToItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, g := time.Now(), New(3)
		for range 7 {
			g.Go(func() { time.Sleep(time.Second) })
		}
		if got := time.Since(start); got != 2*time.Second {
			t.Errorf("the last Go returned after %v, want 2s", got)
		}
		g.Wait()
		if got := time.Since(start); got != 3*time.Second {
			t.Errorf("Wait returned after %v, want 3s", got)
		}
	})
}
