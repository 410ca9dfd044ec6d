package files

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// A setback is the reason why the host does not run a push.
type setback struct {
	push   plan.Push
	reason string
	failed bool // false if only chunks are missing
	retryTimer
	// serviceDown means that the previous files did not reload either, so the push may be innocent.
	// It gets one more attempt, as soon as they do.
	serviceDown bool
}

// A retryTimer schedules attempts with exponential backoff.
type retryTimer struct {
	delay   time.Duration // before the next attempt; zero if there is none
	retryAt time.Time
}

func (r *retryTimer) postpone(least, most time.Duration) {
	r.delay = backoff.Next(r.delay, least, most)
	r.retryAt = time.Now().Add(r.delay)
}

// skips reports whether a push is out of the question for now.
func (s *syncer) skips(id string) bool {
	b, ok := s.setbacks[id]
	return ok && (b.delay == 0 || time.Now().Before(b.retryAt))
}

// attempt applies a push, and records the outcome.
func (s *syncer) attempt(ctx context.Context, p plan.Push) {
	if b := s.setbacks[p.ID]; b.serviceDown && s.reloadErr != nil {
		if s.reloadErr = s.reload(ctx); s.reloadErr != nil {
			b.postpone(idleEvery, time.Minute)
			s.setbacks[p.ID] = b
			return
		}
	}
	err := s.apply(ctx, p)
	s.note("delete old files", s.dir.Prune())
	switch {
	case err == nil:
		delete(s.setbacks, p.ID)
		s.repairReload = retryTimer{}
		s.applied++
		s.Logger.Info("applied a push", "push", cmp.Or(p.ID, "none"), "files", p.Files)
	case ctx.Err() == nil:
		s.setBack(p, err)
	}
}

// setBack records why a push cannot run, and schedules the next attempt if that is harmless.
func (s *syncer) setBack(p plan.Push, err error) {
	last, live := s.setbacks[p.ID], s.dir.State().Live
	b := setback{push: p, reason: truncate(err.Error()), failed: true, retryTimer: retryTimer{delay: last.delay}, serviceDown: last.serviceDown}
	nothingToLose := live.ID == "" && (!s.dir.Adopted() || s.reloadErr != nil)
	switch {
	case errors.As(err, new(incompleteError)):
		b.failed = false
		b.postpone(20*time.Millisecond, idleEvery)
	case s.Once:
		b.delay = 0
	case !errors.As(err, new(harmError)) || nothingToLose:
		b.postpone(idleEvery, time.Minute)
	case s.reloadErr != nil && !last.serviceDown && p.ID != live.ID:
		b.serviceDown = true
		b.postpone(idleEvery, time.Minute)
	default:
		b.delay = 0
	}
	s.setbacks[p.ID] = b
	if b.failed && !last.failed {
		s.rejected++
		s.Logger.Warn("rejected a push", "push", p.ID, "err", b.reason)
	}
}
