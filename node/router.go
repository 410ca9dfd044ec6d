package node

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/internal/incarnation"
	"github.com/meshkv/meshkv/node/internal/route"
)

// newRouter wires the router to the components of n. The mesh must exist.
func (n *Node) newRouter() *route.Router {
	return route.New(route.Config{
		Name:            n.cfg.Name,
		Replicas:        n.replicas,
		Watermarks:      n.watermarks,
		Strong:          n.strong,
		StrongSettings:  n.history.StrongSettings,
		ConsulMoves:     n.registry.ConsulMoves,
		Mirrors:         n.mirrors,
		Ordered:         n.ordered,
		Forwarder:       n.forward,
		Capacity:        n.capacity,
		ProtocolVersion: n.directory.Level,
		History:         n.history.Call,
		CreateStrong: func(ctx context.Context, name string) error {
			return n.createKeyspace(ctx, client.KeyspaceSpec{Name: name, Mode: string(client.ModeStrong)})
		},
		Reword:   setting.RemoteForGo,
		Draining: &n.end.draining,
		Stopping: n.end.stopC,
		Logger:   n.log,
	})
}

// newAPIServer returns an API server that passes its calls to caller. It completes the
// options o with the callbacks that report the state of n.
func (n *Node) newAPIServer(caller client.Caller, o api.Options) *api.Server {
	o.IsStrong, o.NotReady, o.Warnings, o.Keyspaces = n.IsStrong, n.NotReady, n.Warnings, n
	o.SparseMetrics = n.cfg.SparseMetrics
	o.ProtocolVersion, o.PlacementID = n.directory.ClusterLevel, n.strong.PlacementID
	if n.writer != nil {
		o.Flush = n.writer.Flush
	}
	return api.New(caller, o)
}

// Keyspace implements client.Cluster. If this node is configured to replicate the
// keyspace, Keyspace creates the keyspace if it does not exist. If the node is not
// configured to replicate it, calls on the handle are forwarded to a node that has a
// replica.
func (n *Node) Keyspace(_ context.Context, name string) (client.Keyspace, error) {
	return n.router.Keyspace(name)
}

// Lookup is like Keyspace, but never creates a keyspace. If this node is configured to
// replicate the keyspace and it does not exist, the error matches client.ErrNoKeyspace. It
// matches client.ErrJoining while the node cannot know that yet.
func (n *Node) Lookup(name string) (client.Keyspace, error) { return n.router.Lookup(name) }

// Strong implements client.Cluster. The handle belongs to the node: its default session
// ends when the node stops.
func (n *Node) Strong(_ context.Context, name string) (client.Strong, error) {
	return n.router.Strong(name)
}

// StrongCall implements [client.StrongCaller]. It is a low-level API; use [Node.Strong].
func (n *Node) StrongCall(ctx context.Context, keyspace string, c *client.StrongCall) (client.StrongReply, error) {
	return n.router.StrongCall(ctx, keyspace, c)
}

// IsStrong reports whether a keyspace is strong, as far as this node knows.
func (n *Node) IsStrong(keyspace string) bool { return n.strong.IsStrong(keyspace) }

// History implements client.KeyspaceOperator. If this node has no replica of the keyspace,
// it asks a node that has one.
func (n *Node) History(ctx context.Context, name, key string, o *client.HistoryOptions) (client.History, error) {
	r, err := n.router.Call(ctx, &client.Call{Op: client.OpHistory, Keyspace: name, Key: key, History: o})
	h, _ := r.Document.(client.History)
	return h, err
}

// execute runs an operation that the node handles itself, as opposed to one that a
// keyspace's replica handles (the operation's route is op.AtNode). fromPeer is true if
// the call came from another node.
func (n *Node) execute(ctx context.Context, c *client.Call, fromPeer bool) (r client.Reply, err error) {
	switch c.Op {
	case client.OpKeyspaces:
		r.Document, err = n.Keyspaces(ctx)
	case client.OpMembers:
		if c.Key == "" {
			r.Document, err = n.Members(ctx)
		} else {
			r.Document, err = n.awaitMembers(ctx, c.Key)
		}
	case client.OpStatus:
		if fromPeer { // skip the cluster-wide health check, which "meshkv doctor" would otherwise trigger at every member
			r.Document = n.status.Local()
		} else {
			r.Document, err = n.Status(ctx)
		}
	case client.OpHealth:
		r.Document = n.Health(ctx)
	case client.OpInspect:
		r.Document, err = n.Inspect(ctx, c.Key)
	case client.OpReload:
		r.Document, err = n.Reload(ctx, c.Key)
	case client.OpLeave:
		err = n.leave(ctx)
	case client.OpLeaveByForce:
		err = n.leaveByForce(ctx)
	case client.OpForceLeave:
		err = n.ForceLeave(ctx, c.Key)
	case client.OpDecommission:
		err = n.admin.Decommission(ctx, c.Key)
	case client.OpTakeBack:
		err = n.admin.Recommission(ctx, c.Key)
	case client.OpRecover:
		if c.Recover == nil {
			return r, errNoOptions(c)
		}
		r.Document, err = n.admin.Recover(ctx, *c.Recover)
	case client.OpQueryServices, client.OpChangeServices:
		return n.callServices(ctx, c)
	case client.OpHandOverHistory:
		if !fromPeer {
			return r, fmt.Errorf("%w: this call is only available to other nodes", client.ErrBadRequest)
		}
		r.Document, err = n.history.ServeHandover(ctx, c)
	case client.OpHandOverRemoved:
		if !fromPeer {
			return r, fmt.Errorf("%w: this call is only available to other nodes", client.ErrBadRequest)
		}
		err = n.removed.Take(ctx, c)
	case client.OpErase, client.OpEraseKeyspace, client.OpEraseRemoved, client.OpRecordCopy, client.OpErasure,
		client.OpRemovedKeyspaces, client.OpReadRemoved, client.OpInspectRemoved:
		r.Document, err = n.executeErasure(ctx, c, fromPeer)
	case client.OpKnown:
		switch {
		case !fromPeer:
			err = fmt.Errorf("%w: this call is only available to other nodes", client.ErrBadRequest)
		case c.Life == incarnation.AckRequest:
			r.Document, err = n.handoff.Acknowledge(c.Keyspace)
		default:
			r.Document, err = n.tokens.Known(c.Keyspace, c.Life)
		}
	default:
		return n.administerKeyspace(ctx, c, fromPeer)
	}
	return r, err
}

// administerKeyspace is the part of execute for the operations that administer one keyspace.
func (n *Node) administerKeyspace(ctx context.Context, c *client.Call, fromPeer bool) (r client.Reply, err error) {
	switch c.Op {
	case client.OpSettings:
		if c.Settings == nil {
			r.Document, err = n.Settings(ctx, c.Keyspace)
		} else {
			r.Document, err = n.ChangeSettings(ctx, c.Keyspace, *c.Settings)
		}
	case client.OpMoveConsulPrefix:
		err = n.moveConsulPrefix(ctx, c)
	case client.OpCreateKeyspace:
		if c.Spec == nil {
			return r, errNoOptions(c)
		}
		// Endpoints create their strong keyspaces at the first use, without this operation or as peers.
		deliberate := c.Spec.Mode == client.StrongMode && !fromPeer && !n.strong.IsStrong(c.Spec.Name)
		if err = n.createKeyspace(ctx, *c.Spec); err == nil && deliberate {
			n.removed.MarkDeliberate(c.Spec.Name, client.ModeStrong)
		}
	case client.OpRemoveKeyspace:
		err = n.RemoveKeyspace(ctx, c.Keyspace)
	case client.OpStrongInfo:
		r.Document, err = n.strongInfo(ctx, c.Keyspace)
	case client.OpAddVoter:
		err = n.admin.AddVoter(ctx, c.Keyspace, c.Key)
	case client.OpRemoveVoter:
		err = n.admin.RemoveVoter(ctx, c.Keyspace, c.Key)
	case client.OpSetVoters:
		if c.Spec == nil {
			return r, errNoOptions(c)
		}
		err = n.admin.SetVoters(ctx, c.Keyspace, c.Spec.Voters)
	case client.OpCompareReplicas:
		r.Document, err = n.admin.CompareReplicas(ctx, c.Keyspace)
	case client.OpRecoverKeyspace:
		r.Document, err = n.admin.RecoverKeyspace(ctx, c.Keyspace, c.Key)
	case client.OpSupersede:
		r.Document, err = n.replicas.Supersede(ctx, c)
	case client.OpStartEpoch:
		if c.Spec == nil || c.Epoch == nil {
			return r, errNoOptions(c)
		}
		spec := *c.Spec
		spec.Name = c.Keyspace // use the name that the permission check saw, not the one in the spec
		r.Document, err = n.StartEpoch(ctx, spec, *c.Epoch)
	default:
		err = fmt.Errorf("%w: this node does not know the operation %v", client.ErrBadRequest, c.Op)
	}
	return r, err
}

func errNoOptions(c *client.Call) error {
	return fmt.Errorf("%w: operation %v was sent without options, but requires them", client.ErrBadRequest, c.Op)
}
