package capacity

import (
	"fmt"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/model/problem"
)

const (
	// usableQuarters is how many quarters of the memory limit a node may fill before it
	// rejects writes. The rest is for garbage, reads, deletes and replication.
	usableQuarters = 3
	// minGCInterval is the minimum time between two garbage collections forced by Reclaim.
	minGCInterval = 5 * time.Second
	// gcPauseFactor limits the time spent in forced garbage collections to
	// 1/gcPauseFactor of the elapsed time.
	gcPauseFactor = 20
)

// Memory compares the memory use of this process with a limit.
type Memory struct {
	// InUse returns the bytes in use, excluding garbage. Tests may replace it.
	InUse func() int64

	limit   atomic.Int64 // in bytes; 0 means no limit
	sampler sampler
	fullAt  atomic.Int64 // bytes in use at the last sample if memory was full then, otherwise 0
	nextGC  time.Time    // earliest time of the next forced collection; used only by Reclaim
}

// Limit returns the memory limit in bytes, or 0 if there is none.
func (m *Memory) Limit() int64 { return m.limit.Load() }

// SetLimit changes the memory limit. It applies to the next Check.
func (m *Memory) SetLimit(limit int64) {
	m.limit.Store(limit)
	m.sampler.reset()
}

// Check returns an error that matches client.ErrFull if at least three quarters of the
// limit are in use.
func (m *Memory) Check() error {
	limit := m.limit.Load()
	if limit <= 0 {
		return nil
	}
	threshold := limit / 4 * usableQuarters
	if m.sampler.claim() {
		used := m.InUse()
		if used < threshold {
			used = 0
		}
		m.fullAt.Store(used)
	}
	if used := m.fullAt.Load(); used > 0 {
		return errFull(problem.Memory, fmt.Sprintf("this node uses %d MiB of memory, and with --max-memory %dMiB it accepts no new data above %d MiB", used>>20, limit>>20, threshold>>20),
			"delete some data, or raise the limit")
	}
	return nil
}

// Reclaim forces a garbage collection if the node is full, so that Check notices the memory
// that deletes have freed. One goroutine must call it periodically.
func (m *Memory) Reclaim(now time.Time) {
	if m.Check() == nil || now.Before(m.nextGC) {
		return
	}
	runtime.GC()
	took := time.Since(now)
	m.nextGC = now.Add(max(minGCInterval, gcPauseFactor*took))
	m.sampler.reset()
}

// memoryInUse returns the memory that the Go runtime has mapped, minus garbage and free
// pages, as of the last collection.
func memoryInUse() int64 {
	s := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/unused:bytes"}, {Name: "/memory/classes/heap/free:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(s)
	used := int64(s[0].Value.Uint64() + s[1].Value.Uint64())
	for _, heap := range s[2:] {
		used -= int64(heap.Value.Uint64())
	}
	return max(used, 0)
}
