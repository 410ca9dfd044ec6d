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
func (d *Drops) Add(reason string) { d.AddN(reason, 1) }

// AddN counts n dropped items.
func (d *Drops) AddN(reason string, n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.counts == nil {
		d.counts = make(map[string]uint64)
	}
	d.counts[reason] += uint64(n)
}

// Snapshot returns a copy of the counts, or nil if nothing was dropped.
func (d *Drops) Snapshot() map[string]uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.counts)
}
