package logstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/storage"
)

// purgePollInterval is how often Purge checks on the preallocator and the cleaner.
const purgePollInterval = 20 * time.Millisecond

// Purge removes all deleted entries from the files. It starts a new segment, and waits until the
// cleaner has copied the live entries out of the earlier ones. Commits continue meanwhile.
func (s *Store) Purge(ctx context.Context) error {
	for rolled := false; ; {
		var err error
		if !rolled {
			rolled, err = s.tryRoll()
		}
		s.mu.RLock()
		evacuated := len(s.segments) > 0 && s.segments[0].number >= s.purgeBelow.Load()
		s.mu.RUnlock()
		if rolled && evacuated && !s.removing.Load() {
			return nil
		}
		if err == nil && s.diskFull.Load() {
			err = storage.ErrFull
		}
		if err = errors.Join(err, s.stopError()); err == nil {
			err = wait.Sleep(ctx, purgePollInterval)
		}
		if err != nil {
			return fmt.Errorf("purge the Raft log: %w", err)
		}
	}
}

// tryRoll starts a new segment, and makes the cleaner remove the earlier ones. It reports false if
// the next segment is still being preallocated, because waiting for it would block commits.
func (s *Store) tryRoll() (rolled bool, err error) {
	select {
	case <-s.writeToken:
	case <-s.stopped:
		return false, s.stopError()
	}
	if s.requestSegment(); s.spare != nil || len(s.segmentReady) > 0 {
		rolled, err = true, s.roll()
	}
	if err != nil && !errors.Is(err, storage.ErrFull) {
		s.stop(fmt.Errorf("%w: %w", storage.ErrFailed, err))
		close(s.stopped)
		return false, err
	}
	s.writeToken <- struct{}{}
	s.wakeCleaner()
	return rolled && err == nil, err
}

// roll implements tryRoll. The caller must hold the write token.
func (s *Store) roll() error {
	if !s.current.unused() {
		if err := s.awaitNext(); err != nil {
			return err
		}
		if err := s.seal(); err != nil {
			return err
		}
	}
	state, err := s.ensureSpace(frameHeadBytes, 0)
	if err == nil {
		err = s.writeFrame(append(make([]byte, frameHeadBytes), state...))
	}
	if err != nil {
		return err
	}
	s.closed, s.buf = false, nil
	s.current.stateBytes.Store(int64(len(state)))
	s.purgeBelow.Store(s.current.number)
	return nil
}
