package route

import (
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/strong"
)

// This file routes the calls on strong keyspaces that accept stale data (see
// strong.AcceptsStale). They execute on the node's Raft replica or ordered replica, and
// need no quorum.

const (
	// catchUpWait is how long a call waits for the ordered replica to reach a revision
	// that is known to exist, before it asks the servers instead.
	catchUpWait = 100 * time.Millisecond
	// askTimeout limits that question. It is longer than forward.AttemptTimeout, so
	// that a second server gets a chance.
	askTimeout = forward.AttemptTimeout + time.Second
)

// callStrong executes client.OpStrong for one of this node's own clients.
func (t *target) callStrong(ctx context.Context, c *client.Call) (reply client.Reply, err error) {
	r := t.router
	switch {
	case !strong.AcceptsStale(c.Strong):
		reply, err = t.Call(ctx, c)
	case c.Strong.Kind == client.CallEvents:
		reply, err = t.events(ctx, c)
	default:
		reply, err = t.readOwnWrites(ctx, c)
	}
	if err != nil {
		return reply, err
	}
	result, _ := reply.Document.(client.StrongReply)
	switch kind := c.Strong.Kind; {
	case kind == client.CallGrant, kind == client.CallKeepAlive:
		r.cfg.Strong.NoteLease(time.Duration(result.TTL) * time.Millisecond)
	case kind == client.CallEvents && r.revisions.Get(t.name) == 0:
		// The reply may come from a replica that has just restarted; see restartState.
	case kind.Spec().Has(op.RaisesWatermark):
		r.revisions.Raise(t.name, result.Revision)
	case kind == client.CallCompact:
		if f := t.follower(); f != nil {
			f.Observe(result.Term, c.Strong.Revision)
		}
	}
	return reply, nil
}

// follower returns the data of the node's ordered replica, or nil.
func (t *target) follower() *strong.Follower {
	cfg := &t.router.cfg
	if _, ok := cfg.Strong.Local(t.name); ok {
		return nil
	}
	return cfg.Ordered.Follower(t.name)
}

// readOwnWrites executes a read that accepts stale data, at a revision that is at least as
// high as any that this node has reported. If the local replica is behind, the read is
// repeated linearizably.
//
// If that fails too, the servers were lost between acknowledging a write and sending it to
// this node. The node cannot get the write until they return, so it gives up the watermark
// and keeps serving the state that it has. The reply's revision shows that.
func (t *target) readOwnWrites(ctx context.Context, c *client.Call) (client.Reply, error) {
	r := t.router
	mark := r.revisions.Get(t.name)
	replaying, onlySnapshot := t.restartState(mark)
	stale, err := t.callLocally(ctx, c, mark, c)
	if result, _ := stale.Document.(client.StrongReply); err != nil || result.Revision >= mark && !replaying {
		return stale, err
	}
	call, linearizable := *c, *c.Strong
	call.Strong, linearizable.Local = &linearizable, false
	// The attempt outlives ctx, because it decides about the watermark for all clients. An
	// impatient one must neither remove the watermark early nor keep it forever.
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), askTimeout)
	defer cancel()
	reply, err := t.Call(limited, &call)
	switch result, _ := reply.Document.(client.StrongReply); {
	case err == nil && result.Revision < mark: // the servers have lost writes
		r.revisions.Clear(t.name, mark)
	case err != nil && !onlySnapshot && (limited.Err() != nil || forward.Unreached(err) || errors.Is(err, client.ErrNoQuorum)):
		r.revisions.Clear(t.name, mark)
		r.cfg.Logger.Warn("local reads may miss the latest writes through this node, because no quorum is reachable", "keyspace", t.name, "revision", mark, "err", err)
		return stale, nil
	}
	return reply, err
}

// restartState describes the Raft replica of a keyspace that an endpoint serves, before the
// node has reported any revision. A replica that has just started lacks the writes that it
// missed. If it has no saved commit index, because it is new or was last run by an older
// version, it has only its last snapshot, which may be empty.
//
// replaying is true if the first read should be linearizable. onlySnapshot is true if the
// read must fail without a quorum, because the local state may be arbitrarily old.
func (t *target) restartState(mark uint64) (replaying, onlySnapshot bool) {
	cfg := &t.router.cfg
	if mark != 0 || !cfg.Ordered.Keeps(t.name) {
		return false, false
	}
	r, _ := cfg.Strong.Replica(t.name)
	if r == nil {
		return false, false
	}
	onlySnapshot = r.Group().LastContact().IsZero() && !r.Group().RemembersCommit()
	return onlySnapshot || r.Group().Leader().ID != "", onlySnapshot
}

// events executes client.CallEvents.
func (t *target) events(ctx context.Context, c *client.Call) (client.Reply, error) {
	// If only the servers have the requested revision, do not block there. The reply then
	// reports progress, and the caller's next call can block at this node.
	call, immediate := *c, *c.Strong
	call.Strong, immediate.Wait = &immediate, 0
	return t.callLocally(ctx, c, max(c.Strong.Revision, 1)-1, &call)
}

// callLocally executes c on the ordered replica, after waiting briefly until that replica
// has reached the given revision. If the replica declines c, it routes the call named
// declined. If there is no ordered replica, it routes c.
func (t *target) callLocally(ctx context.Context, c *client.Call, revision uint64, declined *client.Call) (client.Reply, error) {
	f := t.follower()
	if f == nil {
		return t.Call(ctx, c)
	}
	if f.Revision() < revision {
		limited, cancel := context.WithTimeout(ctx, catchUpWait)
		f.Await(limited, revision) // on failure, f declines the call or its reply has a lower revision
		cancel()
	}
	reply, err := f.Call(ctx, c.Strong)
	if errors.Is(err, strong.ErrDeclined) {
		return t.Call(ctx, declined)
	}
	return client.Reply{Document: reply}, err
}
