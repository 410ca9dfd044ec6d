package storage

import (
	"sync"
	"sync/atomic"
)

// A condition holds while enter has been called more often than exit. An exit may precede its enter.
// The zero value does not hold. It is safe for concurrent use.
type condition struct {
	causes atomic.Int32 // stored with mu held

	mu     sync.Mutex    // protects signal
	signal chan struct{} // closed while the condition holds; nil until begun needs it
}

func (c *condition) holds() bool { return c.causes.Load() > 0 }

func (c *condition) enter() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.causes.Add(1) == 1 && c.signal != nil {
		close(c.signal)
	}
}

func (c *condition) exit() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.causes.Add(-1) == 0 {
		c.signal = nil
	}
}

// begun returns a channel that is closed once the condition holds.
func (c *condition) begun() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.signal == nil {
		c.signal = make(chan struct{})
		if c.holds() {
			close(c.signal)
		}
	}
	return c.signal
}
