package storage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// checkpointLoop runs a checkpoint whenever the log exceeds the threshold, the store has
// been idle for CheckpointIdle, or half of its cells have been deleted. It also compacts
// the bbolt file.
func (s *disk) checkpointLoop(ctx context.Context) {
	var idle <-chan time.Time
	if s.opts.CheckpointIdle > 0 {
		ticker := time.NewTicker(s.opts.CheckpointIdle)
		defer ticker.Stop()
		idle = ticker.C
	}
	for {
		var err error
		select {
		case <-ctx.Done():
			return
		case <-s.kick:
			err = s.checkpoint(ctx)
		case <-idle:
			if s.dueEarly() {
				err = s.checkpoint(ctx)
			}
		case result := <-s.purges:
			err = s.purge(ctx, result)
		}
		if errors.Is(err, ErrFull) { // the checkpoint could not start; the log is unchanged, so retry later
			s.markFull()
			if wait.Sleep(ctx, fullRetryInterval) == nil {
				wait.Notify(s.kick)
			}
			continue
		}
		if err != nil {
			err = fmt.Errorf("checkpoint: copy the write-ahead log into the database file: %w", err)
		} else if err = s.compactIfSparse(ctx); err != nil {
			err = fmt.Errorf("compact the database file: %w", err)
		}
		if err != nil && ctx.Err() == nil {
			s.mu.Lock()
			_ = s.fail(err) // all later calls return this error
			s.mu.Unlock()
			s.log.Error("cannot update the database file, so the store rejects further writes", "dir", s.dir, "err", err)
			return
		}
	}
}

// markFull records that a checkpoint found the disk full. Commits that are waiting for
// the checkpoint then fail with ErrFull, rather than block indefinitely.
func (s *disk) markFull() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.updateStats(countRefusal)
	s.full = true
	close(s.spaceChanged)
	s.spaceChanged = make(chan struct{})
}

// dueEarly reports whether a checkpoint should run although the log is below the
// threshold, because the store is idle or the checkpoint would free much of its space.
func (s *disk) dueEarly() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	idle := time.Since(s.lastCommit) >= s.opts.CheckpointIdle
	shrunk := s.cells.halved() && s.dataSize+s.wal.size() >= minReclaimBytes
	return !s.wal.empty() && (idle || shrunk)
}

// checkpoint writes the current content of the log to the bbolt file, and then deletes
// the log segments that it covered.
func (s *disk) checkpoint(ctx context.Context) error {
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	start := time.Now()
	c, err := s.freeze()
	if err != nil || c == nil {
		return err
	}
	failpoint.Hit("storage.checkpoint.after-freeze")
	if err := c.run(ctx); err != nil {
		s.mu.Lock()
		s.stuckTx = c.stuckTx
		s.mu.Unlock()
		return err
	}
	if err := s.settleFile(); err != nil {
		return err
	}
	s.mu.Lock()
	paths := s.wal.release(c.end.next)
	s.updateDataSize()
	s.full = false
	s.updateStats(func(st *Stats) {
		st.Checkpoints++
		st.CheckpointSecs += time.Since(start).Seconds()
		st.CheckpointWrites += c.written
	})
	close(s.spaceChanged)
	s.spaceChanged = make(chan struct{})
	s.mu.Unlock()

	for _, path := range paths { // oldest first, so that a crash never leaves a gap between segments
		failpoint.Hit("storage.checkpoint.before-remove")
		if err := s.opts.Files.Remove(path); err != nil {
			return err
		}
	}
	failpoint.Hit("storage.checkpoint.after-remove")
	s.log.Debug("checkpoint done", "written", c.written, "segments_removed", len(paths), "took", time.Since(start))
	return s.opts.Files.SyncDir(s.dir)
}

// freeze starts a checkpoint. It takes over the set of unsaved changes and starts a new
// log segment, so that the checkpoint covers whole segments. It returns nil if the log
// is empty. This is the only step of a checkpoint that blocks commits.
func (s *disk) freeze() (*checkpoint, error) {
	s.syncMu.Lock()
	defer s.syncMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed != nil || s.closed || s.wal.next == s.wal.segments[0].first {
		return nil, s.failed
	}
	if last := s.wal.segments[len(s.wal.segments)-1]; last.first != s.wal.next {
		if err := s.wal.sync(); err != nil {
			return nil, s.failSync(err)
		}
		if err := s.wal.startSegment(); err != nil {
			return nil, err
		}
		s.updateStats(func(*Stats) {})
	}
	p := &throttle{store: s, start: s.wal.size(), since: time.Now()}
	c := &checkpoint{
		db:     s.db,
		set:    s.dirty,
		log:    newLogReader(s.opts.Files, s.wal.segments, s.dirty),
		end:    position{nodeID: s.wal.nodeID, next: s.wal.next, hlcBound: s.dirty.hlcBound},
		pause:  p.pause,
		onFull: s.markFull,
	}
	s.cells.resetPeak()
	s.dirty = newDirtySet()
	s.dirty.hlcBound = c.end.hlcBound
	return c, nil
}

// A throttle slows a checkpoint or compaction down so that it does not starve commits of
// disk and CPU time. It sleeps after each transaction in proportion to the transaction's
// duration, unless the log is growing so fast that the work must hurry.
type throttle struct {
	store *disk
	start int64 // size of the log when the work started
	since time.Time
}

// sleepRatio is the sleep after each transaction, as a multiple of the transaction's
// duration.
const sleepRatio = 2

// pause sleeps between two transactions. It returns ctx.Err().
func (p *throttle) pause(ctx context.Context) error {
	p.store.mu.Lock()
	hurry := p.store.wal.size()-p.start > p.store.threshold()/2
	closing := p.store.closed
	p.store.mu.Unlock()
	if err := ctx.Err(); err != nil || hurry || closing {
		return err
	}
	select {
	case <-time.After(min(sleepRatio*time.Since(p.since), time.Second)):
	case <-ctx.Done():
	}
	p.since = time.Now()
	return ctx.Err()
}
