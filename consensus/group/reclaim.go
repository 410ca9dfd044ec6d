package group

import (
	"errors"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// A Sizer is an FSM that reports its size. When such an FSM has shrunk, its group returns the
// disk space. Raft itself takes snapshots only after many new entries, so an idle group would
// keep deleted data in its log and snapshots forever.
type Sizer interface {
	// Size returns the approximate size of a snapshot, in bytes. It may be called
	// concurrently with the methods of FSM.
	Size() uint64
}

const (
	// A group reclaims disk space when its FSM has shrunk to 1/reclaimRatio of its peak
	// size, if that was at least minReclaimBytes.
	reclaimRatio    = 4
	minReclaimBytes = 16 << 20
	// reclaimTrailingLogs replaces Config.TrailingLogs then. A follower that lags further
	// behind gets the snapshot, which is now smaller than the log.
	reclaimTrailingLogs = 16
)

// reclaimSpace checks the size of fsm periodically until the group is closed. After the FSM
// has shrunk, it takes one snapshot per check, until all the large ones are replaced.
func (g *Group) reclaimSpace(fsm Sizer) {
	peak, taken := g.snapshots.largest(), 0
	for wait.Sleep(g.ctx, snapshotInterval) == nil {
		size := fsm.Size()
		if peak = max(peak, size); peak < minReclaimBytes || size > peak/reclaimRatio {
			taken = 0
			continue
		}
		if g.Replaying() || g.applier.unchangedSinceRestore() {
			continue // the FSM is not current yet, or Raft would reject the snapshot
		}
		if err := g.snapshotAndTrim(); err != nil {
			g.cfg.Logger.Debug("cannot take a snapshot to reclaim disk space; will retry", "err", err)
			continue
		}
		if taken++; taken == retainedSnapshots {
			peak, taken = size, 0
		}
	}
}

// snapshotAndTrim takes a snapshot, and deletes as much of the log as the older snapshot allows.
func (g *Group) snapshotAndTrim() error {
	usual := g.raft.ReloadableConfig()
	short := usual
	short.TrailingLogs = min(usual.TrailingLogs, reclaimTrailingLogs)
	if err := g.raft.ReloadConfig(short); err != nil {
		return err
	}
	err := g.raft.Snapshot().Error()
	return errors.Join(err, g.raft.ReloadConfig(usual))
}
