package route

import (
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

// A replica of a causally ordered keyspace never exposes a write before the writes that
// it depends on. A node that forwards reads can still break that order, because the
// next replica to answer may be behind the previous one. So for each forwarded read,
// the node records the state that was served as a read watermark. The next replica to
// answer, remote or local, first waits until it has caught up with the watermark.

// awaitWatermark blocks the call c until the local replica, which may be nil, has
// caught up with the newest state that this node has served from other replicas (the
// read watermark). During an initial sync, which can take a long time, all writes share
// one deadline instead of each waiting for the full timeout.
func (t *target) awaitWatermark(ctx context.Context, c *client.Call, replica *replicas.Replica) error {
	if replica == nil || !replica.BehindWatermark.Load() || c.Op.Spec().Route != op.AtSyncedReplica {
		return nil
	}
	marks, joining := t.router.cfg.Watermarks, !replica.Serves()
	var mark replicas.Watermark
	if joining {
		mark = marks.Get(t.name)
		if mark.Deadline = replica.WatermarkDeadline(time.Now(), replicas.WatermarkTimeout); !time.Now().Before(mark.Deadline) {
			return nil
		}
	} else {
		mark = marks.StartWait(t.name)
	}
	waitCtx, cancel := context.WithDeadline(ctx, mark.Deadline)
	defer cancel()
	err := replica.Keyspace.Await(waitCtx, mark.Token)
	callerDeadline, hasDeadline := ctx.Deadline()
	switch {
	case errors.Is(err, client.ErrNotCaughtUp) && (ctx.Err() != nil || hasDeadline && callerDeadline.Before(mark.Deadline)):
		return err // the caller's own deadline expired first, so keep the watermark for later calls
	case err == nil || !joining:
		marks.Clear(t.name, mark.Token)
	}
	return nil
}

// forwardCausalRead forwards a read to a replica that is at least as up to date as this
// node's earlier forwarded reads (the read watermark).
func (t *target) forwardCausalRead(ctx context.Context, c *client.Call) (client.Reply, error) {
	if c.After() != "" { // the caller's consistency token already ensures the order
		return t.readAfter(ctx, c, c.After(), false)
	}
	cfg := &t.router.cfg
	mark := cfg.Watermarks.StartWait(t.name)
	switch {
	case mark.Token == "":
		return t.readAfter(ctx, c, "", false)
	case c.Op.Spec().Deadline != op.Short:
		return t.forwardLongCausalRead(ctx, c)
	}
	// Try at most two peers. The first is normally the peer that served the previous
	// read, so it is already up to date unless it has lost its data. If it is gone or
	// behind, a second peer gets a short time to catch up.
	for range 2 {
		peers := cfg.Forwarder.Candidates(t.name)
		attempt, cancel := context.WithTimeout(ctx, min(time.Until(mark.Deadline), replicas.WatermarkTimeout/2))
		reply, err := t.readAfter(attempt, c, mark.Token, false)
		timedOut := attempt.Err() != nil
		cancel()
		if behind := errors.Is(err, client.ErrNotCaughtUp) || err != nil && timedOut; !behind || ctx.Err() != nil {
			return reply, err
		}
		if !timedOut && len(peers) > 0 { // after a timeout, the forwarder already avoids the peer
			cfg.Forwarder.Avoid(peers[0])
		}
	}
	cfg.Watermarks.Clear(t.name, mark.Token)
	return t.readAfter(ctx, c, "", false)
}

// forwardLongCausalRead is like forwardCausalRead, but for a read that may take long,
// such as a List. forwardCausalRead detects a lagging peer with a short timeout, which
// would also abort a long read. So this function first uses a small Get to find a peer
// that has caught up with this node's earlier reads, and then sends the long read to
// that peer.
func (t *target) forwardLongCausalRead(ctx context.Context, c *client.Call) (client.Reply, error) {
	cfg := &t.router.cfg
	for range 2 {
		if peer := cfg.Watermarks.Get(t.name).Peer; peer != "" && peer == cfg.Forwarder.Preferred(t.name) {
			if reply, err := t.readAfter(ctx, c, "", true); !forward.Unreached(err) {
				return reply, err
			}
		}
		probe := &client.Call{Op: client.OpGet, Keyspace: c.Keyspace, Key: "-"}
		if _, err := t.forwardCausalRead(ctx, probe); errors.Is(err, client.ErrNotCaughtUp) {
			return client.Reply{}, err
		}
	}
	return t.readAfter(ctx, c, "", false)
}

// readAfter forwards a read, which the peer answers only once it has caught up with the
// given consistency token. It then advances the read watermark to the state that the
// peer answered from. If samePeer is true, the read goes only to the peer that answered
// last.
func (t *target) readAfter(ctx context.Context, c *client.Call, after client.Token, samePeer bool) (client.Reply, error) {
	var seen client.Token
	call, callerToken := withTokens(c, after, &seen)
	reply, err := t.send(ctx, call, samePeer)
	if seen != "" {
		cfg := &t.router.cfg
		cfg.Watermarks.Advance(t.name, cfg.Forwarder.Preferred(t.name), after, seen)
		if callerToken != nil {
			*callerToken = seen
		}
	}
	return reply, err
}
