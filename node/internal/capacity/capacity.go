// Package capacity decides whether a node has the disk space and the memory to accept
// writes that add data.
//
// A node rejects such writes before either resource runs out, so that reads, deletes and
// replication from peers keep working. A [Monitor] caches its measurements briefly, which
// makes [Monitor.Check] cheap enough to call for every write.
package capacity

import (
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// sampleTTL is how long a measurement of the disk or the memory is reused.
const sampleTTL = 50 * time.Millisecond

// A Monitor tracks a node's free disk space and memory use. It is safe for concurrent use.
type Monitor struct {
	Disk   Disk
	Memory Memory
}

// New returns a monitor of the file system that holds dir, and of this process's
// memory. An empty dir disables the disk check, and a maxMemory of 0 disables the
// memory check. The function pending returns how many bytes the store has yet to write;
// see [Disk.Pending].
func New(dir string, pending func() int64, maxMemory int64) *Monitor {
	m := &Monitor{
		Disk:   Disk{dir: dir, Stat: durable.Space, Pending: pending},
		Memory: Memory{InUse: memoryInUse},
	}
	m.Disk.lowFree.Store(-1)
	m.Memory.limit.Store(maxMemory)
	return m
}

// Check returns an error that matches client.ErrFull if the node must not add data.
func (m *Monitor) Check() error {
	if err := m.Disk.Check(); err != nil {
		return err
	}
	return m.Memory.Check()
}

// errFull returns the error with which a check rejects writes. The node also reports it as a warning.
func errFull(code problem.Code, cause, fix string) error {
	return &problem.Error{Problem: problem.Problem{Code: code, Cause: client.ErrFull.Error() + ": " + cause, Fix: fix}, Err: client.ErrFull}
}

// Invalidate discards the cached measurements.
func (m *Monitor) Invalidate() {
	m.Disk.sampler.reset()
	m.Memory.sampler.reset()
}

// A sampler limits measurements to one per sampleTTL, without taking a lock.
type sampler struct {
	last atomic.Int64 // time of the last measurement, in Unix nanoseconds
}

// claim reserves the next measurement for the caller. It returns false if the last one is
// still fresh, or if a concurrent caller won.
func (s *sampler) claim() bool {
	now, last := time.Now().UnixNano(), s.last.Load()
	return (now-last >= int64(sampleTTL) || now < last) && s.last.CompareAndSwap(last, now)
}

// reset makes the next claim succeed.
func (s *sampler) reset() { s.last.Store(0) }
