package report

import (
	"maps"
	"sync"
)

// Drops counts dropped items by reason. Reasons must be constants, because they become
// metric labels. The zero value is ready to use. It is safe for concurrent use.
type Drops struct {
	mu     sync.Mutex // protects counts
	counts map[string]uint64
}

// Add counts one dropped item.
func (c *Drops) Add(reason string) { c.AddN(reason, 1) }

// AddN counts n dropped items.
func (c *Drops) AddN(reason string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = make(map[string]uint64)
	}
	c.counts[reason] += uint64(n)
}

// Snapshot returns a copy of the counts, or nil if nothing was dropped.
func (c *Drops) Snapshot() map[string]uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.counts)
}
