package peers

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

const (
	// maxReapers is the number of members that remove failed disposable members. The first does so
	// at once, and each further one waits reaperTakeover longer, in case the others cannot.
	maxReapers     = 3
	reaperTakeover = 10 * time.Second
	// reapInterval is the minimum time between two batches of removals.
	reapInterval = 250 * time.Millisecond
	// quorumTimeout bounds one test for a quorum, and quorumRetry is the pause after a failed one.
	quorumTimeout, quorumRetry = 3 * time.Second, 5 * time.Second
	// healDelay is how long a node that had no quorum removes no member. When a partition heals,
	// the members on the other side remain listed as failed for some seconds.
	healDelay = 25 * time.Second
	// releaseDelay is how long a disposable member that has left keeps what it owns, in case it was
	// only cut off or is rebooting. releaseInterval is the time between two checks.
	releaseDelay, releaseInterval = 10 * time.Minute, time.Minute
	// releaseTimeout bounds one call of Reaper.Release.
	releaseTimeout = 10 * time.Second
)

// A Reaper removes the disposable members that have failed, as an operator would with
// force-leave. Older versions therefore understand the removal, and a member that was only cut
// off rejoins with its data.
//
// A removal deletes the member's ephemeral keys everywhere, until the member writes them again.
// So a node removes members only while it reaches a quorum: otherwise it may itself be cut off.
type Reaper struct {
	Directory *Directory
	Remove    func(ctx context.Context, name string) error // fails unless the member has failed or left
	// Release frees what a member that has left still owns, such as its container subnet. It is
	// idempotent, and fails if the member is alive.
	Release func(ctx context.Context, name string) error
	Logger  *slog.Logger
}

// Run removes members until ctx is done.
func (r Reaper) Run(ctx context.Context) {
	var cutOff time.Time // when this node last had no quorum
	for ctx.Err() == nil {
		view := r.Directory.View()
		due, next := view.reapable(time.Now())
		if len(due) == 0 {
			awaitChange(ctx, view, next)
			continue
		}
		pause := reapInterval
		if err := r.confirmQuorum(ctx); err != nil {
			r.Logger.Debug("not removing failed disposable members, because this node has no quorum", "err", err)
			cutOff, pause = time.Now(), quorumRetry
		} else if healing := time.Until(cutOff.Add(healDelay)); healing > 0 {
			pause = healing
		} else {
			r.remove(ctx, due)
		}
		wait.Sleep(ctx, pause)
	}
}

// RunReleases calls Release for each disposable member that has been gone for releaseDelay, until
// ctx is done. An autoscaling group would otherwise use up the subnets.
func (r Reaper) RunReleases(ctx context.Context) {
	released := make(map[string]crdt.Inc) // by name; only members that are still listed as left
	for wait.Sleep(ctx, releaseInterval) == nil {
		view := r.Directory.View()
		maps.DeleteFunc(released, func(name string, _ crdt.Inc) bool { return !view.Member(name).Left() })
		var due []*Member
		for _, m := range view.Monitored {
			gone := m.Left() && m.Disposable() && time.Since(m.Since) >= releaseDelay
			if gone && released[m.Name] != m.Inc {
				due = append(due, m)
			}
		}
		if len(due) == 0 || view.reaperRank() != 0 || r.confirmQuorum(ctx) != nil {
			continue
		}
		for _, m := range due {
			releasing, cancel := context.WithTimeout(ctx, releaseTimeout)
			if err := r.Release(releasing, m.Name); err != nil {
				r.Logger.Debug("failed to free what a disposable member owned", "peer", m.Name, "err", err)
			} else {
				released[m.Name] = m.Inc
			}
			cancel()
		}
	}
}

func (r Reaper) confirmQuorum(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	return r.Directory.confirmQuorum(ctx)
}

func (r Reaper) remove(ctx context.Context, names []string) {
	for _, name := range names {
		if err := r.Remove(ctx, name); err != nil {
			r.Logger.Debug("failed to remove a disposable member", "peer", name, "err", err)
		} else {
			r.Logger.Info("removed a disposable member that has failed", "peer", name)
		}
	}
}

// awaitChange waits until view is outdated, or until the deadline unless that is zero.
func awaitChange(ctx context.Context, view *View, deadline time.Time) {
	var expired <-chan time.Time
	if !deadline.IsZero() {
		expired = time.After(time.Until(deadline))
	}
	select {
	case <-ctx.Done():
	case <-view.Outdated():
	case <-expired:
	}
}

// reapable returns the members that this node should remove now, and the time at which the next
// one is due, or zero.
func (v *View) reapable(now time.Time) (due []string, next time.Time) {
	failed := v.others(func(m *Member) bool {
		vanished := m.Failed() && !m.Isolated
		return vanished && m.Disposable() && !m.IsServer()
	})
	if len(failed) == 0 {
		return nil, next
	}
	rank := v.reaperRank()
	if rank < 0 || rank >= maxReapers {
		return nil, next
	}
	for _, m := range failed {
		if at := m.Since.Add(time.Duration(rank) * reaperTakeover); !now.Before(at) {
			due = append(due, m.Name)
		} else if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	return due, next
}

// reaperRank returns this node's position among the live members that can remove others, or -1.
// Permanent members come first.
func (v *View) reaperRank() int {
	var permanent, disposable []*Member
	for _, m := range v.Monitored {
		switch {
		case !m.Alive() || m.Level < protocol.Disposables:
		case m.Disposable():
			disposable = append(disposable, m)
		default:
			permanent = append(permanent, m)
		}
	}
	return slices.IndexFunc(append(permanent, disposable...), func(m *Member) bool { return m.Self })
}
