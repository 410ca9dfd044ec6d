package etcd

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
)

// leaderCheckInterval is how often streams that require a leader check for one, and
// leaderTimeout limits one check.
const leaderCheckInterval, leaderTimeout = 2 * time.Second, 3 * time.Second

// A follower polls the keyspace for the events of one watch.
type follower struct {
	watch *watchState // owned by the stream's goroutine, except for its id
	span  client.TxnGet
	stop  context.CancelFunc
}

// revision returns the keyspace's revision: that of the local replica if local is set, and
// otherwise the latest. It requires read permission on the watched range.
func (w *watchStream) revision(ctx context.Context, f *follower, local bool) (uint64, error) {
	get := f.span
	get.Limit, get.KeysOnly = 1, true
	reply, err := w.st.call(ctx, &client.StrongCall{Kind: client.CallRange, Range: &get, Local: local})
	return reply.Revision, err
}

// park lets an idle watch wait without a goroutine, and reports whether that is possible. A
// new goroutine then continues to follow the watch. A blocked poll has a stack of 32 KiB, and
// thousands of them make every garbage collection slow enough to delay events.
func (w *watchStream) park(ctx context.Context, f *follower, feed *strongkv.Feed) bool {
	w.work.Add(1)
	parked := feed.Park(ctx, func() {
		defer w.work.Done()
		if ctx.Err() == nil {
			w.follow(ctx, f, feed, 0)
		}
	})
	if !parked {
		w.work.Done()
	}
	return parked
}

// follow polls for the events of a watch and hands them to the stream, until ctx is
// done or the watch is parked. The first poll blocks for at most the given duration.
func (w *watchStream) follow(ctx context.Context, f *follower, feed *strongkv.Feed, block time.Duration) {
	for ; block == 0 || !w.park(ctx, f, feed); block = strongkv.MaxWait {
		reply, err := feed.Poll(ctx, block)
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, client.ErrFutureRevision): // the keyspace was recreated, so the client's revision is from the old one
			from := feed.Next()
			w.do(func() { w.stop(f, func(id int64) { w.order.cancelCompacted(id, from) }) })
			return
		case err != nil && isFinal(err):
			w.do(func() { w.stop(f, func(id int64) { w.order.cancel(id, rpctypes.ErrorDesc(grpcError(err))) }) })
			return
		case err == nil && reply.Compacted != 0:
			w.do(func() { w.stop(f, func(id int64) { w.order.cancelCompacted(id, reply.Compacted) }) })
			return
		case err == nil:
			w.do(func() {
				w.order.deliver(f.watch, reply.Changes, reply.Revision)
				if w.moved = true; w.order.progressPending() && !w.checking {
					w.checkProgress()
				}
			})
		}
		if feed.Backoff(ctx) != nil {
			return
		}
	}
}

// isFinal reports whether err is permanent.
func isFinal(err error) bool {
	return errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrBadRequest) || errors.Is(err, client.ErrNeedsStrong)
}

// requestProgress handles a client's progress request, which asks up to which revision
// the stream has delivered all events.
func (w *watchStream) requestProgress() {
	w.asked = len(w.followers) > 0
	w.checkProgress()
}

// checkProgress reads the keyspace's current revision in the background, and advances
// each watch that has no undelivered events to that revision.
func (w *watchStream) checkProgress() {
	if w.checking {
		return
	}
	// A repeated check must not cause a second response, which the client would take for the
	// answer to its next request.
	requested := w.asked
	w.checking, w.asked, w.moved = true, false, false
	delivered := make(map[*follower]uint64)
	for _, f := range w.followers {
		delivered[f] = f.watch.delivered
	}
	w.work.Go(func() {
		goal := w.checkFollowers(delivered)
		w.do(func() {
			for f, revision := range delivered {
				w.order.advance(f.watch, revision)
			}
			if requested && goal != 0 {
				w.order.requestProgress(goal)
			} else {
				w.order.progress()
			}
			// Check again if another progress request has arrived, or if a watch
			// advanced during this check while a request is unanswered. Otherwise that
			// request would wait for the next event, which may never come.
			if w.checking = false; w.asked || w.moved && w.order.progressPending() {
				w.checkProgress()
			}
		})
	})
}

// checkFollowers returns the result of progressGoal, or 0 on failure. delivered
// maps each follower to the revision up to which it has delivered events. If a
// follower's key range has no changes after that revision, checkFollowers raises the
// follower's entry in the map.
func (w *watchStream) checkFollowers(delivered map[*follower]uint64) (goal uint64) {
	for f, revision := range delivered {
		if goal == 0 {
			var err error
			if goal, err = w.progressGoal(f); err != nil {
				return 0
			}
		}
		if revision >= goal {
			continue
		}
		if reply, err := w.st.feed(f.span, revision+1).Poll(w.ctx, 0); err == nil && len(reply.Changes) == 0 && reply.Compacted == 0 {
			delivered[f] = max(revision, reply.Revision)
		}
	}
	return goal
}

// progressGoal returns the keyspace's latest revision or, without a quorum, that of the
// local replica.
func (w *watchStream) progressGoal(f *follower) (uint64, error) {
	if w.s.hasLeader() {
		if revision, err := w.revision(w.ctx, f, false); err == nil {
			return revision, nil
		}
	}
	return w.revision(w.ctx, f, true)
}

// checkLeader ends the stream if the keyspace has no leader.
func (w *watchStream) checkLeader() {
	for _, f := range w.followers { // a read of any one watch's range shows whether there is a leader
		w.work.Go(func() {
			if w.s.leader.isGone(w.ctx, func(ctx context.Context) error { _, err := w.revision(ctx, f, false); return err }) {
				w.end(rpctypes.ErrGRPCNoLeader)
			}
		})
		return
	}
}

// A leaderCheck caches whether the keyspace has a leader, so that one stream's check
// serves all streams.
type leaderCheck struct {
	turn chan struct{} // a cancelable mutex that protects the fields below
	at   time.Time
	gone bool
}

func (c *leaderCheck) isGone(ctx context.Context, read func(context.Context) error) bool {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return false
	}
	if time.Since(c.at) < leaderCheckInterval {
		return c.gone
	}
	asked, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	err := read(asked)
	if ctx.Err() != nil {
		return false
	}
	c.at, c.gone = time.Now(), asked.Err() != nil || errors.Is(err, client.ErrNoQuorum)
	return c.gone
}
