package files

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// A run at boot has no reload command, so it cannot notice that the service fails to start. It therefore
// avoids the pushes that a service has refused, and leaves any other push untried: the previous files
// remain the fallback until a later run has reloaded the service.

const (
	// startTimeout is how long the service may take to start after a boot, and to accept a reload.
	startTimeout = 30 * time.Second
	// reportsTimeout is how long a run at boot waits for its node to be in sync before it applies a push regardless.
	reportsTimeout = time.Minute
)

func (s *syncer) atBoot() bool { return s.Once && s.Reload == nil }

// awaitsReports reports whether a run at boot must delay a push, because the node may have
// received its record, but not yet the reports of the hosts that have tried it.
func (s *syncer) awaitsReports(p plan.Push) bool {
	return s.atBoot() && !s.informed && !s.overdue && time.Since(s.began) < reportsTimeout && !s.returnsTo(p)
}

// checkNotRefused fails if the service has refused p on this host, or on all hosts that have tried it.
func (s *syncer) checkNotRefused(ctx context.Context, p plan.Push) error {
	const advice = "run sync with --reload to try it"
	if s.dir.Refused() == p.ID {
		return errors.New("its reload has failed on this host before; " + advice)
	}
	if s.conn == nil {
		return incompleteError{errNoConnection}
	}
	hosts, err := s.readHosts(ctx)
	if err != nil {
		return incompleteError{err}
	}
	if names := plan.RefusedBy(p.ID, hosts); len(names) > 0 {
		return fmt.Errorf("its reload has failed on %s, and succeeded on no host; %s", plan.ListNames(names), advice)
	}
	return nil
}

// clearRefusal forgets that the service has refused the live push, once it has reloaded that push.
func (s *syncer) clearRefusal() error {
	if state := s.dir.State(); state.Live.ID == "" || state.Live.ID != s.dir.Refused() || state.Switching || s.dir.NeedsReload() {
		return nil
	}
	return s.dir.ClearRefused()
}

// bootFallback returns the fallback for the push that a run at boot has just switched to.
func (s *syncer) bootFallback() plan.Push {
	switch state := s.dir.State(); {
	case state.Fallback.State == plan.Complete:
		return state.Fallback
	case state.Live.State == plan.Complete:
		return state.Live
	case state.Live.ID == "" && s.dir.Adopted():
		return plan.Push{State: plan.Complete} // the host's original files
	}
	return plan.Push{}
}

// untried reports whether a run at boot has applied the live push, and the host can still return from it.
func (s *syncer) untried() bool {
	state := s.dir.State()
	if state.Live.State != plan.Complete || state.Fallback.State != plan.Complete || !s.dir.NeedsReload() {
		return false
	}
	if s.Reload == nil && !s.Once { // this service needs no reload
		return false
	}
	if state.Fallback.ID == "" {
		return s.dir.Adopted()
	}
	erased := slices.ContainsFunc(s.erasures, func(e plan.Erasure) bool { return e.TimeMs > state.Fallback.TimeMs })
	return !erased && s.dir.Has(state.Fallback.ID)
}

// releaseFallback deletes the fallback of a complete push, unless that push is untried.
func (s *syncer) releaseFallback() error {
	state := s.dir.State()
	if state.Live.State != plan.Complete || state.Fallback.State == "" || s.untried() {
		return nil
	}
	state.Fallback = plan.Push{}
	return errors.Join(s.dir.Save(state), s.dir.Prune())
}

// awaitsService reports whether the reload of an untried push has failed, and this run has yet to try the fallback.
func (s *syncer) awaitsService() bool { return s.reloadErr != nil && !s.triedFallback && s.untried() }

// handleFailedStart repeats the failed reload of an untried push while the service may be starting.
// After that, it tries the fallback, but only once, so that the files of a stopped service do not keep changing.
func (s *syncer) handleFailedStart(ctx context.Context) {
	if !s.overdue && time.Since(s.began) < startTimeout {
		s.repairAt, s.repairReload = time.Time{}, retryTimer{}
		return
	}
	s.triedFallback = true
	s.note("try the previous files", s.tryFallback(ctx))
	s.hashFiles()
}

// tryFallback switches to the fallback, and rejects the live push if the service reloads those files.
// Otherwise nothing shows that the push is at fault, so it switches back.
func (s *syncer) tryFallback(ctx context.Context) error {
	untried := s.dir.State()
	previous := untried
	previous.Live, previous.Fallback, previous.Switching = untried.Fallback, plan.Push{}, true
	if previous.Live.ID == "" {
		previous.Live = plan.Push{}
	}
	if err := s.dir.Save(previous); err != nil {
		return err
	}
	rejection := s.revertFailedReload(ctx, untried.Live)
	if s.reloadErr == nil {
		s.setBack(untried.Live, rejection)
		return s.dir.Prune()
	}
	untried.Switching = true
	if err := s.dir.Save(untried); err != nil {
		return err
	}
	s.dir.SetOmissions(s.omissions(untried.Live))
	return s.revert(ctx)
}
