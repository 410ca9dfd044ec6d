package api

import (
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/model/op"
)

// staleCheckInterval is how often a connection checks whether its watches have become stale, or
// have caught up. A watch reports that only when asked.
const staleCheckInterval = 2 * time.Second

// A staleNotifier tells the client when one watch becomes stale or catches up; see op.StaleNotice.
type staleNotifier struct {
	watch client.Watch
	send  func(client.Event) error

	mu    iomutex.Mutex // orders the notices, and protects stale
	stale bool          // what the client was told last
}

// check sends a notice if the state of the watch has changed.
func (n *staleNotifier) check() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if since := client.WatchStaleSince(n.watch); n.stale == since.IsZero() {
		n.stale = !n.stale
		// A failed send means that the watch or the connection has ended, which the watch reports.
		_ = n.send(client.Event{Type: client.EventHeartbeat, Reason: client.Reason(op.StaleNotice(since, time.Now()))})
	}
}

// checkPeriodically calls n.check until the returned function is called. All watches of a
// connection share one goroutine, which the first watch starts.
func (c *nativeConn) checkPeriodically(n *staleNotifier) (stop func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.notifiers == nil {
		c.notifiers = make(map[*staleNotifier]struct{})
		c.wg.Go(c.runNotifiers)
	}
	c.notifiers[n] = struct{}{}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.notifiers, n)
	}
}

func (c *nativeConn) runNotifiers() {
	ticker := time.NewTicker(staleCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-c.readerDone:
			return
		case <-ticker.C:
		}
		c.mu.Lock()
		notifiers := slices.Collect(maps.Keys(c.notifiers))
		c.mu.Unlock()
		for _, n := range notifiers {
			n.check()
		}
	}
}
