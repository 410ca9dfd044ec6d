package route

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/model/op"
)

// An Executor executes the operations whose route is op.AtNode. The argument fromPeer is true if
// the call came from another node.
type Executor func(ctx context.Context, c *client.Call, fromPeer bool) (client.Reply, error)

func rejectAtNode(_ context.Context, c *client.Call, _ bool) (client.Reply, error) {
	return client.Reply{}, fmt.Errorf("%w: %v is not an operation on a keyspace", client.ErrBadRequest, c.Op)
}

// A Dispatcher implements client.Caller for all operations of a node's own clients. It is separate
// from the [Router], because the components that execute the node's operations use the router.
type Dispatcher struct {
	*Router
	atNode Executor
}

// NewDispatcher returns a Dispatcher that passes the calls on keyspaces to r.
func NewDispatcher(r *Router, atNode Executor) *Dispatcher { return &Dispatcher{r, atNode} }

// Call implements client.Caller.
func (d *Dispatcher) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	return d.callForClient(ctx, c, d.atNode)
}

// ForPeers returns the Caller for the calls that other nodes forward to this one. It never
// forwards them again. If this node has no replica, it returns client.ErrUnavailable, and
// the sender tries another node.
func (d *Dispatcher) ForPeers() client.Caller { return peerCaller{d.Router, d.atNode} }

type peerCaller struct {
	router *Router
	atNode Executor
}

func (p peerCaller) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	if op.IsNonBlocking(ctx) {
		return p.router.getFromMemory(ctx, c)
	}
	if c.Author != "" {
		ctx = author.With(ctx, author.Parse(c.Author))
	}
	return p.router.call(ctx, c, true, p.atNode)
}

func (p peerCaller) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	return p.router.watch(ctx, c, true)
}
