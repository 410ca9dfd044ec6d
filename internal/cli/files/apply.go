package files

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

var errNoConnection = errors.New("the node is not reachable")

// An incompleteError means that the chunks of a push could not be read. That is no fault of the push.
type incompleteError struct{ error }

// A harmError means that a push went live and failed. Another attempt may disturb the service again.
type harmError struct{ error }

// apply makes a push live. After an error, the previous push is live, or State.Switching is
// still set, and the next step returns to it.
func (s *syncer) apply(ctx context.Context, p plan.Push) error {
	state := s.dir.State()
	returning := s.returnsTo(p)
	if !returning && s.atBoot() {
		if err := s.checkNotRefused(ctx, p); err != nil {
			return err
		}
	}
	if !returning {
		if err := s.prepare(ctx, p); err != nil {
			return err
		}
	}
	defer s.hashFiles()
	state.Switching, s.discarded, s.spared = true, "", nil
	if err := s.dir.Save(state); err != nil {
		return err
	}
	if err := s.dir.Switch(p.ID); err != nil {
		return errors.Join(err, s.revert(ctx))
	}
	if s.reloadErr = s.reload(ctx); s.reloadErr != nil && !returning {
		return s.revertFailedReload(ctx, p)
	}
	switch {
	case !returning && s.atBoot():
		state.Fallback = s.bootFallback()
	case returning || p.State == plan.Complete:
		state.Fallback = plan.Push{}
	case state.Fallback.ID == "" && !s.skips(state.Live.ID):
		state.Fallback = state.Live
	}
	state.Live, state.Switching = p, false
	return s.dir.Save(state)
}

// returnsTo reports whether p has the files that ran here before. They need no node and no check. They
// also stay if their reload fails, as it does if the rejected push has made the service exit.
func (s *syncer) returnsTo(p plan.Push) bool {
	return p.ID == "" || p.ID == s.dir.State().Fallback.ID && s.dir.Has(p.ID)
}

// revertFailedReload undoes the switch to p, whose reload has failed with s.reloadErr, and returns the reason.
func (s *syncer) revertFailedReload(ctx context.Context, p plan.Push) error {
	cause := fmt.Errorf("the reload failed: %w", s.reloadErr)
	err := s.revert(ctx)
	if err == nil && s.reloadErr == nil && p.State == plan.Complete {
		s.note("record the failed reload", s.dir.MarkRefused(p.ID))
	}
	return harmError{errors.Join(cause, err)}
}

// prepare writes the files of a push next to the live ones, and checks them.
func (s *syncer) prepare(ctx context.Context, p plan.Push) error {
	if s.conn == nil {
		return incompleteError{errNoConnection}
	}
	previous := s.dir.Read(s.dir.State().Live.ID)
	index, err := s.download(ctx, p, previous.Chunks)
	if err != nil {
		return err
	}
	if err := s.dir.Build(p.ID, index, previous.Chunks, previous); err != nil {
		return err
	}
	omissions, err := s.omissionsOfSwitch(ctx, p, index)
	if err != nil {
		return incompleteError{err}
	}
	s.dir.SetOmissions(omissions)
	return s.check(ctx, p)
}

// omissionsOfSwitch adds to the omissions of p those of the pushes that the host has missed. index is that of p.
func (s *syncer) omissionsOfSwitch(ctx context.Context, p plan.Push, index plan.Index) (o livedir.Omissions, err error) {
	o = s.omissions(p)
	if o.Kept, err = s.keptUpTo(ctx, p, index); err != nil {
		return o, err
	}
	if s.missedPrunedPush(p) {
		o.OnRemove = s.noteRemoval
	}
	o.Undone = s.history.Undone(p)
	o.Pushed, err = s.pushedMeanwhile(ctx, p, o.Undone)
	return o, err
}

// missed returns the pushes between the live one and p, newest first. An erasure may have given the live one another ID.
func (s *syncer) missed(p plan.Push) plan.History {
	live := s.dir.State().Live
	return slices.DeleteFunc(slices.Clone(s.history), func(other plan.Push) bool {
		return live.ID == "" || other.TimeMs <= live.TimeMs || other.Compare(p) >= 0
	})
}

// download returns the index of a push, and completes chunks with its contents.
func (s *syncer) download(ctx context.Context, p plan.Push, chunks plan.Chunks) (index plan.Index, _ error) {
	if err := s.conn.fetch(ctx, chunks, p.Index); err != nil {
		return index, incompleteError{err}
	}
	index, err := plan.DecodeIndex(chunks.Join(p.Index))
	if err != nil {
		return index, err
	}
	if err := s.conn.fetch(ctx, chunks, index.Hashes()); err != nil {
		return index, incompleteError{err}
	}
	return index, index.CheckSizes(chunks)
}

// failsCheck reports whether the check command rejects a stored push.
func (s *syncer) failsCheck(ctx context.Context, p plan.Push) bool {
	candidate, err := s.dir.Candidate(p.ID)
	return err == nil && s.Check(ctx, candidate) != nil && ctx.Err() == nil
}

func (s *syncer) check(ctx context.Context, p plan.Push) error {
	if s.Check == nil {
		return s.dir.Conflicts(p.ID)
	}
	candidate, err := s.dir.Candidate(p.ID)
	if err != nil {
		return err
	}
	if err = s.Check(ctx, candidate); err == nil {
		return nil
	}
	// A check that accidentally reads the live files would otherwise block the rollback of a broken push.
	if live := s.dir.State().Live; p.State == plan.Complete && s.history.Restores(p, live) && s.failsCheck(ctx, live) {
		s.unchecked = p.ID
		s.Logger.Warn("returning to earlier files despite the check, because it also rejects the live ones", "push", p.ID, "err", err)
		return nil
	}
	return fmt.Errorf("the check failed: %w", err)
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

// reload is not interrupted by a shutdown, which would leave the service's state unknown.
func (s *syncer) reload(ctx context.Context) error {
	defer func() { s.health = newHealthWatch() }()
	if s.Reload == nil {
		return s.dir.RequireReload() // a later sync may have the command
	}
	if err := s.Reload(context.WithoutCancel(ctx), s.dir.Path()); err != nil {
		return err
	}
	s.note("record the reload", s.dir.MarkReloaded())
	return nil
}
