package testnet

import (
	"sync"
	"time"
)

// waitUntil waits on cond, but no longer than until t. In this file, the zero
// time means never.
func waitUntil(cond *sync.Cond, t time.Time) {
	if !t.IsZero() {
		timer := time.AfterFunc(time.Until(t), func() {
			cond.L.Lock() // so that the broadcast cannot come before the wait
			defer cond.L.Unlock()
			cond.Broadcast()
		})
		defer timer.Stop()
	}
	cond.Wait()
}

// expired reports whether t has been reached.
func expired(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// earliest returns the earlier of two times.
func earliest(a, b time.Time) time.Time {
	if b.IsZero() || !a.IsZero() && a.Before(b) {
		return a
	}
	return b
}
