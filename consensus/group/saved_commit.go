package group

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// Raft does not persist the commit index. A replica that restarts has only the state of its
// last snapshot until a leader reports what is committed, and without a quorum no leader
// does. So that it can still serve stale reads, a replica saves the index and term of the
// last command that it has applied. After a restart, [Group.Replay] applies the log up to
// that command to a second FSM.
//
// Raft and the replica's own FSM never see the saved commit. A file that is old, missing or
// damaged therefore only makes stale reads older, and is not worth an fsync.

const (
	// commitFile is the file in Config.Dir that holds the saved commit: the index and the
	// term (uint64), and the CRC-32 of both (uint32), all little-endian.
	commitFile     = "commit"
	commitFileSize = 20
	// commitSaveInterval is the minimum time between two writes of that file.
	commitSaveInterval = time.Second
	// replayDelay is how long after Open a call of Replay waits for a leader. A leader
	// usually appears in that time, and makes the second FSM unnecessary.
	replayDelay = 2 * time.Second
)

// readCommit returns the saved commit in dir, or the zero entryID if there is none.
func readCommit(dir string) entryID {
	b, err := os.ReadFile(filepath.Join(dir, commitFile))
	if err != nil || len(b) != commitFileSize || crc32.ChecksumIEEE(b[:16]) != binary.LittleEndian.Uint32(b[16:]) {
		return entryID{}
	}
	return entryID{binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])}
}

// commitSavedAt returns when the commit in dir was saved, or now if that is unknown or later.
func commitSavedAt(dir string, now time.Time) time.Time {
	if info, err := os.Stat(filepath.Join(dir, commitFile)); err == nil && info.ModTime().Before(now) {
		return info.ModTime()
	}
	return now
}

// writeCommit overwrites the saved commit in place, so that a full disk does not erase it.
func writeCommit(dir string, e entryID) error {
	b := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, e.index), e.term)
	f, err := os.OpenFile(filepath.Join(dir, commitFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
	return errors.Join(err, f.Close(), os.Chtimes(f.Name(), time.Time{}, time.Now())) // a network file system has a clock of its own
}

// RestoredAsOf returns when the replica last applied a command before it was opened, or else
// when it was opened. Until it hears from a leader, its state may be that old.
func (g *Group) RestoredAsOf() time.Time { return g.restoredAsOf }

// saveCommits keeps the saved commit up to date until Raft has shut down. It also frees
// the second FSM once the replica has caught up.
func (g *Group) saveCommits() {
	for saved, running := g.startCommit, true; running; {
		select {
		case <-g.applier.commandApplied:
		case <-g.ctx.Done():
			running = false
		}
		if last := g.applier.lastCommand(); last.index > 0 && !g.Replaying() {
			g.replayed.Store(nil)
			if last != saved {
				if err := writeCommit(g.cfg.Dir, last); err != nil {
					g.cfg.Logger.Debug("cannot save the commit index", "err", err)
					last = saved // retry after the next command
				}
				saved = last
			}
		}
		_ = wait.Sleep(g.ctx, commitSaveInterval) // the next iteration checks g.ctx
	}
}

// RemembersCommit reports whether the replica can rebuild, without a leader, the state
// that it had about when it last stopped. It is false for a new replica.
func (g *Group) RemembersCommit() bool {
	return g.startCommit.index > 0 && (g.Replaying() || g.applier.applied() >= g.startCommit.index)
}

// Replaying reports whether the FSM lacks commands that the replica had applied before it
// was restarted, and that are still in its log.
func (g *Group) Replaying() bool {
	if g.applier.applied() >= g.startCommit.index {
		return false
	}
	// An entry with the same index and term has the same predecessors (Ongaro 2014,
	// §3.5). The entry can only be gone if disks were rolled back.
	term, found := g.startCommit.termIn(g.cfg.Log)
	return found && term == g.startCommit.term
}

// Replay returns an FSM with the state that the replica had before it was restarted, for
// stale reads. It returns nil unless [Group.Replaying] is true. The first call builds the
// FSM, for which newFSM must return an empty one. Later calls share it, so the caller must
// not modify it.
func (g *Group) Replay(ctx context.Context, newFSM func() FSM) (FSM, error) {
	if !g.Replaying() {
		return nil, nil
	}
	waiting, cancel := context.WithDeadline(ctx, g.opened.Add(replayDelay))
	defer cancel()
	if g.applier.wait(waiting, g.startCommit.index) == nil {
		return nil, nil
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	select {
	case g.replayLock <- struct{}{}:
		defer func() { <-g.replayLock }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if fsm := g.replayed.Load(); fsm != nil {
		return *fsm, nil
	}
	fsm := newFSM()
	_, err := g.snapshots.replay(g.ctx, fsm, g.cfg.Log, g.startCommit.index) // ignores ctx, or clients with short timeouts would start it again and again
	if err == nil {
		g.replayed.Store(&fsm)
	}
	if !g.Replaying() { // checked after the store, which saveCommits may have missed
		g.replayed.Store(nil)
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("replay the Raft log: %w", err)
	}
	return fsm, nil
}

// replay restores the newest snapshot into fsm, and applies the later commands of log up to the
// index last. It returns the index of the first entry that fsm lacks.
func (s *snapshotStore) replay(ctx context.Context, fsm FSM, log raft.LogStore, last uint64) (next uint64, err error) {
	list, err := s.List()
	if err != nil {
		return 0, err
	}
	next = 1
	if len(list) > 0 {
		meta, r, err := s.Open(list[0].ID)
		if err == nil {
			err = newApplier(fsm, nil).Restore(r)
		}
		if err != nil {
			return 0, err
		}
		next = meta.Index + 1
	}
	return max(next, last+1), applyLog(ctx, fsm, log, next, last)
}

// applyLog applies the commands of log from the index next to last. It returns ErrClosed if ctx is done first.
func applyLog(ctx context.Context, fsm FSM, log raft.LogStore, next, last uint64) error {
	for ; next <= last; next++ {
		if ctx.Err() != nil {
			return ErrClosed
		}
		var entry raft.Log
		if err := log.GetLog(next, &entry); err != nil {
			return fmt.Errorf("read entry %d: %w", next, err)
		}
		if entry.Type == raft.LogCommand {
			fsm.Apply(entry.Index, entry.Data)
		}
	}
	return nil
}
