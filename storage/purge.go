package storage

import (
	"context"
	"errors"
)

// Purge removes from the files of a loaded store all values that earlier commits have deleted. It
// checkpoints the log, and replaces the bbolt file with a copy that has no free pages. Commits
// continue meanwhile. If ctx is done first, the purge continues in the background.
func Purge(ctx context.Context, store Store) error {
	s, ok := store.(*disk)
	if !ok {
		return nil
	}
	result := make(chan error, 1)
	select {
	case s.purges <- result:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// purge implements Purge. It runs in checkpointLoop, and returns only the errors that leave the
// store unusable.
func (s *disk) purge(ctx context.Context, result chan<- error) (fatal error) {
	err := s.checkpoint(ctx)
	if err != nil {
		result <- err
		return err
	}
	s.fileMu.Lock()
	defer s.fileMu.Unlock()
	postponed, fatal := s.tryCompact(ctx)
	result <- errors.Join(postponed, fatal)
	return fatal
}
