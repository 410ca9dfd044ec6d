package files

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// repair restores what the directory and the keyspace have lost of the live push.
func (s *syncer) repair(ctx context.Context) {
	s.repairAt = time.Now().Add(repairEvery/2 + rand.N(repairEvery)) // random, so that few hosts repair at once
	if !s.dir.State().Switching {
		s.note("renew the stored files", s.renewTree(ctx))
		s.note("restore the files", s.restoreAndReload(ctx))
	}
	s.hashFiles()
	if s.conn != nil {
		s.note("repair the chunks", s.repairChunks(ctx))
	}
}

// restoreFiles undoes edits and deletions.
func (s *syncer) restoreFiles() error {
	missing, err := s.dir.Repair()
	if len(missing) > 0 {
		s.Logger.Warn("restored files that were deleted on this host", "files", plan.ListNames(missing))
	}
	return err
}

// restoreAndReload restores the files, and runs the reload that this or an earlier change requires.
func (s *syncer) restoreAndReload(ctx context.Context) error {
	err := s.restoreFiles()
	switch {
	case err != nil || s.Reload == nil:
	case !s.dir.NeedsReload():
		s.repairReload = retryTimer{}
	case !time.Now().Before(s.repairReload.retryAt):
		if s.reloadErr = s.reload(ctx); s.reloadErr != nil {
			s.repairReload.postpone(idleEvery, time.Minute) // the service may not have started yet
		} else {
			s.repairReload.postpone(idleEvery, time.Hour) // the service itself may edit a file at each reload
		}
	}
	return err
}

// renewTree downloads the live push again if the host's copy of it is inexact; see [livedir.Dir.Renew].
func (s *syncer) renewTree(ctx context.Context) error {
	live := s.dir.State().Live
	if !s.Disk.Copy || live.ID == "" || s.conn == nil {
		return nil
	}
	index, err := s.dir.Index(live.ID)
	if err == nil && len(s.modified) == 0 && slices.Equal(make(plan.Chunks).Add(index.Encode()), live.Index) {
		return nil
	}
	chunks := s.dir.Read(live.ID).Chunks
	if index, err = s.download(ctx, live, chunks); err != nil {
		return err
	}
	return s.dir.Renew(index, chunks)
}

func (s *syncer) hashFiles() {
	var err error
	s.modified, err = s.dir.Modified()
	s.note("hash the files", err)
}

// repairChunks writes the chunks of the live push again, if garbage collection on the other side of
// a partition has deleted them.
func (s *syncer) repairChunks(ctx context.Context) error {
	live := s.dir.State().Live
	if _, retained := s.conn.pushes.Get(s.Source.pushKey(live.ID)); !retained {
		return nil
	}
	index, err := s.dir.Index(live.ID)
	if err != nil {
		return err
	}
	stored, err := s.conn.storedChunks(ctx)
	missing := slices.DeleteFunc(append(index.Hashes(), live.Index...), func(h plan.Hash) bool { _, ok := stored[h]; return ok })
	if err != nil || len(missing) == 0 {
		return err
	}
	local, chunks := s.dir.Read(live.ID).Chunks, make(plan.Chunks)
	for _, h := range missing {
		if local[h] != nil {
			chunks[h] = local[h]
		}
	}
	restored, err := s.conn.restore(ctx, chunks)
	if err != nil {
		return fmt.Errorf("%d chunks of push %s are missing: %w", len(missing), live.ID, err)
	}
	s.Logger.Info("restored missing chunks", "push", live.ID, "chunks", restored)
	return nil
}

// resume restores deleted files at the start. If the live push's tree is gone as well, it
// forgets that push, so that the push is applied again.
func (s *syncer) resume() error {
	state := s.dir.State()
	switch {
	case !s.dir.Has(state.Live.ID):
		state.Live, state.Switching = plan.Push{}, false
		return s.dir.Save(state)
	case state.Live.ID == "" || state.Switching:
		return nil
	}
	defer s.hashFiles()
	if !s.Disk.Copy {
		return s.dir.Switch(state.Live.ID)
	}
	s.repairAt = time.Time{} // the repair reloads, unless a newer push does so first
	return s.restoreFiles()
}

// reopenIfDeleted starts over as a restart would, if someone has deleted or moved the directory or its trees.
func (s *syncer) reopenIfDeleted() error {
	if s.dir.Intact() {
		return nil
	}
	if err := s.dir.Reopen(); err != nil {
		return err
	}
	if err := s.resume(); err != nil {
		return err
	}
	s.Logger.Warn("the directory or its stored files were deleted on this host; restoring them", "dir", s.dir.Path())
	return nil
}

// saveMode only logs a failure, because the layout of links does not require a state directory.
func (s *syncer) saveMode() {
	err := s.dir.SaveMode()
	if err != nil && s.modeErr == nil {
		s.Logger.Warn("cannot save the mode of the directory, so it is lost if the directory is deleted while sync is stopped; check --copy-state", "err", err)
	}
	s.modeErr = err
}
