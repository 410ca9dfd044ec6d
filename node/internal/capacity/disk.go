package capacity

import (
	"fmt"
	"sync/atomic"

	"github.com/meshkv/meshkv/internal/model/damage"
	"github.com/meshkv/meshkv/internal/model/problem"
)

const (
	// DiskReserve is the amount of free disk space below which writes that add data are
	// rejected. On a small disk, a quarter of the disk's size is used instead. The
	// reserve leaves space for deletes, logs, checkpoints and replication.
	//
	// If the disk fills up anyway, the store of eventual keyspaces blocks, and strong
	// keyspaces reject writes that do not fit in their Raft log.
	DiskReserve = 128 << 20
	// ampleFree is a number of bytes that is larger than any possible backlog of writes
	// (Disk.Pending). With this much free space, Check does not need to measure the
	// backlog.
	ampleFree = 2 << 30
)

// Disk tracks the free space of the file system that holds the data directory. Tests may
// replace its functions.
type Disk struct {
	// Stat returns the free and total bytes of dir's file system. A size of 0 means unknown.
	Stat func(dir string) (free, size int64)
	// Pending returns how many bytes the store has yet to write for accepted writes.
	Pending func() int64

	dir     string // empty if the node has no data directory
	sampler sampler
	lowFree atomic.Int64 // free bytes if they are below the reserve, otherwise -1
}

// Check returns an error that matches client.ErrFull if the free space is below the reserve.
func (d *Disk) Check() error {
	if d.dir == "" {
		return nil
	}
	if d.sampler.claim() {
		free, size := d.Stat(d.dir)
		if free < ampleFree && size > 0 {
			free = max(free-d.Pending(), 0)
		}
		if free >= min(DiskReserve, size/4) {
			free = -1
		}
		d.lowFree.Store(free)
	}
	if free := d.lowFree.Load(); free >= 0 {
		return errFull(problem.DiskFull, fmt.Sprintf("the disk of this node has only %d MiB left", free>>20), "free some disk space")
	}
	return nil
}

// DamagedStores returns a warning for each damaged store whose files the data directory keeps.
func (d *Disk) DamagedStores() (all []problem.Problem) {
	if d.dir == "" {
		return nil
	}
	for _, path := range damage.Dirs(d.dir) {
		all = append(all, problem.Problem{
			Code:    problem.StoreDamaged,
			Subject: path,
			Cause:   "the store of this node was found damaged, so writes that no other node had may be lost",
			Fix:     fmt.Sprintf("check the disk, see what was lost in %s, restore it from a backup if necessary, and then delete that directory", path),
		})
	}
	return all
}

// Space returns the free and total bytes of the disk, or zeros if they are unknown.
func (d *Disk) Space() (free, size int64) {
	if d.dir == "" {
		return 0, 0
	}
	return d.Stat(d.dir)
}
