package route

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/strongwrite"
	"github.com/meshkv/meshkv/node/strong"
)

// maxPlacements bounds how often the router chooses where one call executes (see
// target.place). The router chooses again if the keyspace is dropped or re-created
// between the choice and the execution.
const maxPlacements = 3

// Call implements client.Caller.
func (t *target) Call(ctx context.Context, c *client.Call) (reply client.Reply, err error) {
	cfg := &t.router.cfg
	for range maxPlacements {
		p, err := t.place(ctx, c)
		switch space, _ := p.local.(*strong.Space); {
		case err != nil:
			return reply, err
		case p.missing:
			return t.router.replyMissing(ctx, c, cfg.Replicas.MissingError(t.name))
		case space != nil && writesKeys(c):
			return t.writeStrong(ctx, space.Call, c, strongwrite.Options{})
		case space != nil && c.Op.Spec().Request == op.ReqPast:
			reply, err = t.router.callHistory(ctx, c, true) // reads this server's history
		case p.local != nil:
			if err = t.awaitOverwritten(ctx, c, p.replica); err == nil {
				err = t.awaitWatermark(ctx, c, p.replica)
			}
			if err == nil {
				reply, err = executeSynced(ctx, cfg.Replicas, p, c)
			}
		case p.replica != nil:
			reply, err = t.readWhileJoining(ctx, c, p.replica)
		default:
			t.awaitPeers(ctx)
			if reply, err = t.forward(ctx, c, p.strong); t.awaitLocalFallback(ctx, p, err) {
				continue
			}
			return reply, err
		}
		if info, ok := reply.Document.(client.KeyspaceInfo); ok { // fill in the members, which a single replica does not know
			if p.strong {
				info.Members, info.Settings = cfg.Strong.Servers(t.name), cfg.StrongSettings(t.name)
				info.ConsulMoves, info.ConsulMounts = cfg.ConsulMoves(t.name)
			} else {
				info.Members, info.ConsulPrefix = cfg.Replicas.MemberNames(t.name), cfg.Replicas.ConsulPrefix(t.name)
			}
			reply.Document = info
		}
		if !t.dropped(ctx, p.replica, err) {
			return reply, err
		}
	}
	return reply, fmt.Errorf("%w: keyspace %s was removed repeatedly during the call; retry the call", client.ErrUnavailable, t.name)
}

// awaitPeers waits briefly for the member list if the node has just started, and does not know a
// live replica to which it could forward a call.
func (t *target) awaitPeers(ctx context.Context) {
	cfg := &t.router.cfg
	if !t.fromPeer && cfg.Replicas.MemberList() == knowledge.NotSynced && len(cfg.Forwarder.Candidates(t.name)) == 0 {
		cfg.Replicas.AwaitKnown(ctx, nil)
	}
}

// executeSynced runs c on p.local. If a replica that has not synced since the node's start
// finds nothing, the data may just not have arrived. executeSynced then waits briefly for the
// sync, and repeats the read.
func executeSynced(ctx context.Context, set *replicas.Set, p placement, c *client.Call) (client.Reply, error) {
	unsure := p.replica != nil && mayMissKeys(set, p.replica)
	reply, err := execute(ctx, p.local, c)
	if unsure && foundNothing(c, &reply, err) {
		set.AwaitKnown(ctx, p.replica)
		return execute(ctx, p.local, c)
	}
	return reply, err
}

// mayMissKeys reports whether r may lack keys because the node is still catching up. Until the
// member list has arrived, even a synced replica hides the ephemeral keys of other nodes.
func mayMissKeys(set *replicas.Set, r *replicas.Replica) bool {
	return r.State() == knowledge.NotSynced || set.MemberList() == knowledge.NotSynced
}

// foundNothing reports whether c is a read of keys whose result is "not found" or an empty list.
func foundNothing(c *client.Call, reply *client.Reply, err error) bool {
	switch c.Op {
	case client.OpGet, client.OpView:
		return errors.Is(err, client.ErrNotFound)
	case client.OpList, client.OpElements:
		return errors.Is(err, client.ErrNotFound) || err == nil && len(reply.Entries)+len(reply.Elements) == 0
	}
	return false
}

// execute runs c on a local keyspace. An operation that is not a method of
// client.Keyspace needs a case here. The type assertions cannot fail, because
// target.place routes op.EventualOnly operations only to eventual replicas, and
// client.OpStrong only to Raft replicas.
func execute(ctx context.Context, ks client.Keyspace, c *client.Call) (reply client.Reply, err error) {
	switch c.Op {
	case client.OpHistory:
		reply.Document, err = ks.(*keyspace.Keyspace).History(ctx, c.Key, c.History)
	case client.OpStrong:
		reply.Document, err = ks.(*strong.Space).Call(ctx, c.Strong)
	default:
		return c.On(ctx, ks)
	}
	return reply, err
}

// getFromMemory executes a Get that must not block (its context is op.NonBlocking). It
// returns op.ErrWouldBlock if the value cannot be read from local memory. If the Get is
// then a plain linearizable read of a local Raft replica, the reply's Document is that
// replica, so that the endpoint can serve many such Gets from one view.
func (r *Router) getFromMemory(ctx context.Context, c *client.Call) (reply client.Reply, err error) {
	ks := r.placeInMemory(c)
	if ks == nil {
		if space := r.placeLinearizable(c); space != nil {
			reply.Document = space
		}
		return reply, op.ErrWouldBlock
	}
	reply.Entry, err = ks.Get(ctx, c.Key, c.Get)
	return reply, err
}

// dropped reports whether a call failed with err because this node has just dropped the
// given replica, which may be nil. Such a call had no effect, and can be routed again.
func (t *target) dropped(ctx context.Context, replica *replicas.Replica, err error) bool {
	return err != nil && replica != nil && ctx.Err() == nil && t.router.cfg.Replicas.Dropped(replica, err)
}

// awaitLocalFallback reports whether a forwarded call that failed with err can run
// locally instead. That is possible if no other server was ready and had a quorum, and this server is
// about to open its own Raft replica, as when all servers start at the same time.
// awaitLocalFallback then waits for that replica to open.
func (t *target) awaitLocalFallback(ctx context.Context, p placement, err error) bool {
	if !p.awaitLocal || !forward.Unreached(err) && !forward.LacksQuorum(err) {
		return false
	}
	_, ok := t.router.cfg.Strong.AwaitLocal(ctx, t.name)
	return ok && ctx.Err() == nil
}
