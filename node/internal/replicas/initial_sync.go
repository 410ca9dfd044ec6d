package replicas

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// syncPollInterval is how often AwaitSync checks the state of an initial sync.
const syncPollInterval = 50 * time.Millisecond

const (
	// cutOffWarningDelay is how long a new replica must be unable to reach any source of
	// its initial data before the node warns.
	cutOffWarningDelay = time.Minute
	// firstLinkTimeout is how long after the node's start AwaitKnown waits for a link.
	firstLinkTimeout = time.Second
)

// finishSync records that the initial sync of r is complete. The caller holds s.mu.
//
// It also persists the replica, even if the replica is empty. Otherwise the store would
// not have the keyspace after a restart, and the initial sync would run again. System
// keyspaces are exempt because they have no initial sync. Mirrors (read-only replicas
// of strong keyspaces) are exempt because they persist their own progress.
func (s *Set) finishSync(r *Replica) {
	if !system.IsInternal(r.ID.Name) {
		r.Keyspace.PersistEmpty()
	}
	if !holdings.IsSystem(r.ID.Name) { // see newcomerMarker
		s.setJoinMarker(r.ID, false)
	}
	close(r.complete)
}

// SyncWarnings returns a warning for each replica that has been unable to reach any
// source for its initial sync for at least cutOffWarningDelay.
func (s *Set) SyncWarnings(now time.Time) (all []problem.Problem) {
	s.view.mu.Lock()
	defer s.view.mu.Unlock()
	for _, r := range s.All() {
		if d := r.machine.StrandedFor(now); d >= cutOffWarningDelay {
			all = append(all, problem.Problem{
				Code:    problem.InitialSync,
				Subject: r.ID.Name,
				Cause:   fmt.Sprintf("keyspace %s: the initial sync has been cut off for %s, because no node with a complete replica is reachable", r.ID.Name, d.Round(time.Second)),
				Fix:     "Start or reconnect the nodes that hold the keyspace, or remove those that will not return",
			})
		}
	}
	return all
}

// AwaitSync waits while the initial sync of r is running, until timeout or the end of
// ctx, and returns its progress.
func (s *Set) AwaitSync(ctx context.Context, r *Replica, timeout time.Duration) (knowledge.Copy, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		switch {
		case r.Gone():
			return knowledge.Copying, ErrNotHeld
		case wait.Closed(s.cfg.Lifecycle.Stopping):
			return knowledge.Copying, client.ErrDraining
		}
		if progress := s.progress(r); progress != knowledge.Copying || ctx.Err() != nil {
			return progress, nil
		}
		select {
		case <-r.complete:
		case <-ctx.Done():
		case <-time.After(syncPollInterval):
		}
	}
}

// progress returns how far the initial sync of r is now.
func (s *Set) progress(r *Replica) knowledge.Copy {
	if r.Complete() {
		return knowledge.Complete
	}
	return s.refresh(r).Copy
}

// AwaitKnown waits while the member list or r, which may be nil, is not yet synced, but only right after
// the node's start: for firstLinkTimeout if the node has no link, and otherwise for knowledge.AloneAfter.
// It returns before the deadline of ctx, so that the caller can still answer from the stored data.
func (s *Set) AwaitKnown(ctx context.Context, r *Replica) {
	ctx, cancel := wait.WithMargin(ctx)
	defer cancel()
	for ctx.Err() == nil {
		changed := s.Changed()
		limit := firstLinkTimeout
		if s.cfg.Links.Len() > 0 {
			limit = knowledge.AloneAfter
		}
		left := limit - time.Since(s.cfg.Started)
		replicaKnown := r == nil || r.State() != knowledge.NotSynced || r.Gone()
		known := replicaKnown && s.MemberList() != knowledge.NotSynced
		if known || left <= 0 {
			return
		}
		select {
		case <-changed:
		case <-time.After(left):
		case <-ctx.Done():
		case <-s.cfg.Lifecycle.Stopping:
			return
		}
	}
}

// Watch opens the watch that c describes on the local replica r.
//
// During the initial sync, the watch delivers data as it arrives, but delays the
// client.EventSynced event until the sync is complete. If the node cannot reach its
// cluster, the watch sends that event without waiting, and reports itself as stale.
//
// Unless the caller has addressed r as NAME~eventual, the watch ends with a transient error when r is shadowed.
func (s *Set) Watch(r *Replica, c *client.Call, bySuffix bool) (client.Watch, error) {
	var join feed.Join
	if !r.Complete() || c.Watch != nil && c.Watch.From == feed.EmptyCursor {
		alone := s.cfg.Links.Len() == 0 && (r.Serves() || s.progress(r) == knowledge.Alone)
		join = feed.Join{Done: r.complete, HoldSynced: !alone}
	}
	w, err := r.Keyspace.WatchJoining(c.Key, c.Watch, join)
	if err != nil {
		return nil, r.explain(err)
	}
	watch := &replicaWatch{Watch: w, replica: r, set: s}
	if !bySuffix {
		r.plainWatches.add(watch)
		r.endShadowedWatches()
	}
	return watch, nil
}
