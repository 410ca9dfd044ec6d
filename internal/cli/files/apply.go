package files

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

var errNoConnection = errors.New("the node is not reachable")

// An incompleteError means that the chunks of a push could not be read. That is no fault of the push.
type incompleteError struct{ error }

// A harmError means that a push went live and failed. Sync tries such a push again only
// on a host that has no files.
type harmError struct{ error }

// apply makes a push live. After an error, the previous push is live, or State.Switching is
// still set, and the next step returns to it.
func (s *syncer) apply(ctx context.Context, p plan.Push) error {
	state := s.dir.State()
	// A return to the files that ran here before needs no node and no check. They also stay if
	// their reload fails, as it does if the rejected push has made the service exit.
	returning := p.ID == "" || p.ID == state.Fallback.ID && s.dir.Has(p.ID)
	if !returning {
		if err := s.prepare(ctx, p); err != nil {
			return err
		}
	}
	state.Switching, s.discarded = true, ""
	if err := s.dir.Save(state); err != nil {
		return err
	}
	if err := s.dir.Switch(p.ID); err != nil {
		return errors.Join(err, s.revert(ctx))
	}
	if s.reloadErr = s.reload(ctx); s.reloadErr != nil && !returning {
		cause := fmt.Errorf("the reload failed: %w", s.reloadErr)
		return harmError{errors.Join(cause, s.revert(ctx))}
	}
	switch {
	case returning || p.State == plan.Complete:
		state.Fallback = plan.Push{}
	case state.Fallback.ID == "" && !s.skips(state.Live.ID):
		state.Fallback = state.Live
	}
	state.Live, state.Switching = p, false
	return s.dir.Save(state)
}

// prepare writes the files of a push next to the live ones, and checks them.
func (s *syncer) prepare(ctx context.Context, p plan.Push) error {
	if s.conn == nil {
		return incompleteError{errNoConnection}
	}
	previous := s.dir.Read(s.dir.State().Live.ID)
	chunks := previous.Chunks
	if err := s.conn.fetch(ctx, chunks, p.Index); err != nil {
		return incompleteError{err}
	}
	index, err := plan.DecodeIndex(chunks.Join(p.Index))
	if err != nil {
		return err
	}
	if err := s.conn.fetch(ctx, chunks, index.Hashes()); err != nil {
		return incompleteError{err}
	}
	if err := index.CheckSizes(chunks); err != nil {
		return err
	}
	if err := s.dir.Build(p.ID, index, chunks, previous); err != nil {
		return err
	}
	candidate, err := s.dir.Candidate(p.ID)
	if err != nil || s.Check == nil {
		return err
	}
	if err := s.Check(ctx, candidate); err != nil {
		return fmt.Errorf("the check failed: %w", err)
	}
	return nil
}

// revert undoes a switch that has failed, or that a crash has interrupted.
func (s *syncer) revert(ctx context.Context) error {
	state := s.dir.State()
	if err := s.dir.Switch(state.Live.ID); err != nil {
		return err
	}
	s.reloadErr = s.reload(ctx)
	state.Switching = false
	return s.dir.Save(state)
}

// relink restores deleted links at the start. If the live push's tree is gone as well, it
// forgets that push, so that the push is applied again.
func (s *syncer) relink() error {
	state := s.dir.State()
	switch {
	case !s.dir.Has(state.Live.ID):
		state.Live, state.Switching = plan.Push{}, false
		return s.dir.Save(state)
	case state.Live.ID == "" || state.Switching:
		return nil
	}
	return s.dir.Switch(state.Live.ID)
}

// reopenIfDeleted starts over as a restart would, if someone has deleted or moved the directory or its trees.
func (s *syncer) reopenIfDeleted() error {
	if s.dir.Intact() {
		return nil
	}
	if err := s.dir.Reopen(); err != nil {
		return err
	}
	if err := s.relink(); err != nil {
		return err
	}
	s.Logger.Warn("the directory or its stored files were deleted on this host; restoring them", "dir", s.dir.Path())
	return nil
}

// reload is not interrupted by a shutdown, which would leave the service's state unknown.
func (s *syncer) reload(ctx context.Context) error {
	if s.Reload == nil {
		return nil
	}
	return s.Reload(context.WithoutCancel(ctx), s.dir.Path())
}
