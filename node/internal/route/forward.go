package route

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
)

// A listState is kept between the pages of a forwarded List on a strong keyspace.
type listState struct {
	// pinnedToPeer means that all remaining pages must come from the peer that served
	// the last page. It is set if that peer runs meshkv's first release, which does not
	// report the revision at which another node could continue the list.
	pinnedToPeer bool
}

// forward executes c at another node. The argument strong is true if the keyspace is
// strong.
func (t *target) forward(ctx context.Context, c *client.Call, strong bool) (reply client.Reply, err error) {
	switch {
	case strong && writesKeys(c):
		return t.forwardStrongWrite(ctx, c)
	case c.Op == client.OpStrong:
		return t.forwardStrongCall(ctx, c)
	case strong && c.Op == client.OpList && t.list != nil:
		return t.forwardStrongPage(ctx, c)
	case !strong && !c.Changes() && c.Op.Spec().Route == op.AtSyncedReplica && t.router.cfg.Replicas.IsCausal(t.name):
		reply, err = t.forwardCausalRead(ctx, c)
	default:
		reply, err = t.send(ctx, c, false)
	}
	if err == nil && isEphemeral(c) && !t.router.warnedOfEphemeral.Swap(true) {
		t.router.cfg.Logger.Warn("an ephemeral value was forwarded, so it lives as long as the node that stored it, and not as long as this one; "+
			"make this node join the keyspace", "keyspace", t.name)
	}
	if err != nil && !c.Changes() && c.After() != "" && ctx.Err() != nil && !errors.Is(err, client.ErrNotCaughtUp) {
		// The context ended while the peer was presumably still waiting to catch up
		// with the caller's consistency token, so report that as the cause.
		err = fmt.Errorf("%w: %w", client.ErrNotCaughtUp, err)
	}
	return reply, err
}

// isEphemeral reports whether c writes an ephemeral value.
func isEphemeral(c *client.Call) bool {
	return c.Put != nil && c.Put.Ephemeral || slices.ContainsFunc(c.Steps, func(c client.Change) bool { return c.Ephemeral })
}

// forwardStrongPage fetches one page of a List on a strong keyspace.
func (t *target) forwardStrongPage(ctx context.Context, c *client.Call) (client.Reply, error) {
	reply, err := t.send(ctx, c, t.list.pinnedToPeer)
	if t.list.pinnedToPeer && err != nil {
		return reply, fmt.Errorf("%w: cannot continue the listing, because the node that served the previous page is gone; list again: %w", client.ErrUnavailable, err)
	}
	t.list.pinnedToPeer = err == nil && c.List.At != nil && *c.List.At == 0
	return reply, err
}

// send forwards c to any replica. If samePeer is true, it forwards c only to the peer
// that answered last.
func (t *target) send(ctx context.Context, c *client.Call, samePeer bool) (client.Reply, error) {
	f := t.router.cfg.Forwarder
	if samePeer {
		return f.CallPeer(ctx, f.Preferred(t.name), c)
	}
	return f.Call(ctx, t.name, c)
}

// withTokens returns a copy of the read c that waits for the given consistency token,
// after, and stores the token of its reply in *seen. If the original call also wanted
// the reply's token, the result callerToken points to where it must be copied.
// Otherwise callerToken is nil.
func withTokens(c *client.Call, after client.Token, seen *client.Token) (call *client.Call, callerToken *client.Token) {
	next := *c
	switch c.Op.Spec().Request {
	case op.ReqGet, op.ReqKey:
		o := *cmp.Or(c.Get, &client.GetOptions{})
		callerToken, o.After, o.Token, next.Get = o.Token, after, seen, &o
	case op.ReqList:
		o := *cmp.Or(c.List, &client.ListOptions{})
		callerToken, o.Seen, o.Token, next.List = o.Token, after, seen, &o
	case op.ReqElements:
		o := *cmp.Or(c.Elements, &client.ElementsOptions{})
		callerToken, o.Seen, o.Token, next.Elements = o.Token, after, seen, &o
	}
	return &next, callerToken
}
