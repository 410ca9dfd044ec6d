package route

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

// Watch implements client.Caller. If the replica that serves the watch goes away, the
// watch normally resumes at another replica. Two kinds of watches end instead:
//
//   - A watch forwarded by a peer, because that peer finds another replica itself.
//   - A watch of client.Contents, because no other replica can continue its snapshot.
func (t *target) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	if t.fromPeer || c.Watch.Contents() {
		return t.openWatch(ctx, c)
	}
	return newResumingWatch(ctx, c.Watch, t.router.cfg.Draining, func(ctx context.Context, o *client.WatchOptions) (client.Watch, error) {
		call := *c
		call.Watch = o
		return t.openWatch(ctx, &call)
	})
}

// resumesAtRevision reports whether o has the cursor of a strong keyspace. o may be nil.
func resumesAtRevision(o *client.WatchOptions) bool {
	if o == nil {
		return false
	}
	_, err := strconv.ParseUint(string(o.From), 10, 64)
	return err == nil
}

// openWatch opens a watch wherever the keyspace is currently served: locally or at
// another node.
func (t *target) openWatch(ctx context.Context, c *client.Call) (client.Watch, error) {
	cfg := &t.router.cfg
	p, err := t.place(ctx, c)
	if err != nil {
		return nil, err
	}
	switch {
	case p.missing && c.Watch.Contents():
		return nil, cfg.Replicas.MissingError(t.name)
	case !p.strong && resumesAtRevision(c.Watch) && !cfg.Replicas.Status(holdings.Catalog).Verified:
		return nil, fmt.Errorf("%w: the cursor is from a strong keyspace, and this node does not know all keyspaces yet", client.ErrJoining)
	case p.missing:
		return newPendingWatch(t, c)
	case p.strong && c.Watch != nil && feed.CheckCursor(c.Watch.From) == nil:
		return t.watchFromSnapshot(ctx, c)
	case p.local == nil:
		t.awaitPeers(ctx)
		w, err := cfg.Forwarder.Watch(ctx, t.name, c)
		if p.replica != nil && forward.Unreached(err) {
			return nil, t.errNoSyncedReplica(err)
		}
		if !t.awaitLocalFallback(ctx, p, err) {
			return w, err
		}
		if p, err = t.place(ctx, c); err != nil || p.local == nil {
			return nil, cmp.Or(err, replicas.ErrNotHeld)
		}
	}
	if p.replica == nil {
		return p.local.Watch(ctx, c.Key, c.Watch)
	}
	return cfg.Replicas.Watch(p.replica, c, t.shadowed)
}
