// Package wait has the small channel operations that background loops share:
// sleeping under a context, waking another goroutine, and polling for shutdown.
package wait

import (
	"context"
	"time"
)

// Sleep blocks for d and returns nil, or returns ctx.Err() as soon as ctx is done.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// Notify sends on c without blocking. If c has a capacity of one, notifications
// that arrive while the receiver is busy coalesce into a single wakeup.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Closed reports whether c is closed. Nothing may be sent on c.
func Closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
