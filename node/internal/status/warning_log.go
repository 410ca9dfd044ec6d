package status

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/internal/report"
)

const (
	// checkInterval is how often Run updates and logs the warnings.
	checkInterval = 4 * pulse.Beat
	// descriptorInterval is how often Run counts the open file descriptors, which is slow if
	// there are many.
	descriptorInterval = 10 * time.Second
	// clearDelay is how long a warning must be absent before it is logged as cleared. It keeps
	// a flapping condition from flooding the log.
	clearDelay = 30 * time.Second
)

// Run performs the periodic checks behind the warnings, and logs each warning when it appears
// and when it clears. It returns when ctx is done.
func (r *Reporter) Run(ctx context.Context) {
	var counted time.Time // when the file descriptors were last counted
	for {
		now := time.Now()
		if now.Sub(counted) >= descriptorInterval {
			open, limit := countDescriptors()
			r.openFiles.Store(int64(open))
			r.maxFiles.Store(int64(limit))
			counted = now
		}
		r.cfg.Reachability.Check(ctx, now)
		r.cfg.Capacity.Memory.Reclaim(time.Now())

		all := r.collectWarnings()
		if !r.cfg.Links.EverLinked() { // before the first link is up, collectWarnings omits unreachable seeds, so add them here
			all = append(all, r.cfg.Seeds.OverdueWarnings()...)
		}
		appeared, cleared := r.logged.update(time.Now(), all)
		for _, w := range appeared {
			r.cfg.Logger.Warn("warning", "text", w.String())
		}
		for _, w := range cleared {
			r.cfg.Logger.Info("warning is over", "text", w.String())
		}
		if wait.Sleep(ctx, pulse.Until(time.Now(), checkInterval)) != nil {
			return
		}
	}
}

// loggedWarnings holds, by key, the warnings that have been logged and have not cleared yet.
// The zero value is ready to use, and it is safe for concurrent use.
type loggedWarnings struct {
	mu    sync.Mutex // protects byKey
	byKey map[problem.Key]*loggedWarning
}

type loggedWarning struct {
	problem.Problem
	firstSeen, lastSeen time.Time
}

// update records the current warnings. It returns those that are new, and those that have been
// absent for clearDelay.
func (l *loggedWarnings) update(now time.Time, current []problem.Problem) (appeared, cleared []problem.Problem) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byKey == nil {
		l.byKey = make(map[problem.Key]*loggedWarning)
	}
	for _, w := range current {
		if old := l.byKey[problem.KeyOf(w)]; old != nil {
			old.Problem, old.lastSeen = w, now
		} else if len(l.byKey) < report.MaxWarnings {
			l.byKey[problem.KeyOf(w)] = &loggedWarning{w, now, now}
			appeared = append(appeared, w)
		}
	}
	for key, old := range l.byKey {
		if now.Sub(old.lastSeen) >= clearDelay {
			delete(l.byKey, key)
			cleared = append(cleared, old.Problem)
		}
	}
	coldsort.SortFunc(cleared, func(a, b problem.Problem) int { return strings.Compare(a.Cause, b.Cause) })
	return appeared, cleared
}

// setAges sets the age of each warning to the time since it was logged.
func (l *loggedWarnings) setAges(now time.Time, warnings []problem.Problem) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, w := range warnings {
		if old := l.byKey[problem.KeyOf(w)]; old != nil {
			warnings[i].AgeSeconds = int64(now.Sub(old.firstSeen).Seconds())
		}
	}
}
