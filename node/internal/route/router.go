// Package route decides where each call executes: on a replica or mirror of this node, at
// another node, or by this node itself.
//
// A [Router] is the client.Caller behind every endpoint, and it provides the keyspace
// handles of an embedded node. A call on a keyspace takes three steps:
//
//  1. The Router resolves the keyspace name to a target (router.go).
//  2. The target chooses a placement for the call (place.go).
//  3. The target executes the call there (execute.go), or forwards it (forward.go).
//
// The steps depend on the row of the call's operation in client/operation.go. A call that
// another node has forwarded is never forwarded again, so calls cannot loop.
//
// A Router is safe for concurrent use. Through a handle, a Get on a local replica takes no
// lock and allocates nothing.
package route

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/capacity"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/missing"
	"github.com/meshkv/meshkv/node/internal/readreplica"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/strongspace"
)

// Config holds the dependencies of a Router. All fields are required.
type Config struct {
	// Name is the name of this node.
	Name string
	// Replicas are the local replicas of eventual keyspaces.
	Replicas *replicas.Set
	// Watermarks records, for each keyspace with causal order, the newest state that
	// this node has served from other replicas. The set must be configured to update
	// Replica.BehindWatermark when a record changes.
	Watermarks *replicas.Watermarks
	// Strong has the placement table and the local Raft replicas.
	Strong *strongspace.Manager
	// StrongSettings returns the settings of a strong keyspace.
	StrongSettings func(name string) client.KeyspaceSettings
	// ConsulMoves returns client.KeyspaceInfo.ConsulMoves and ConsulMounts for a strong keyspace.
	ConsulMoves func(name string) (moves, mounts map[string]string)
	// Mirrors has the local read-only replicas of strong keyspaces.
	Mirrors *readreplica.Mirrors
	// Ordered has the local ordered replicas of strong keyspaces.
	Ordered   *readreplica.OrderedReplicas
	Forwarder *forward.Forwarder
	// Capacity rejects writes that add data while the disk or the memory is full.
	Capacity *capacity.Monitor
	// ProtocolVersion returns the highest protocol version that all members support.
	ProtocolVersion func(nodes ...string) int
	// History reads or undoes the past of a keyspace. The argument fromPeer is true if the call
	// came from another node.
	History func(ctx context.Context, c *client.Call, fromPeer bool) (client.Past, error)
	// CreateStrong creates a strong keyspace with the default settings.
	CreateStrong func(ctx context.Context, name string) error
	// Reword replaces the CLI flags in an error with the terms of an embedding application.
	Reword func(error) error
	// Draining is set while the node is leaving or shutting down.
	Draining *atomic.Bool
	// Stopping is closed when the node starts to shut down.
	Stopping <-chan struct{}
	Logger   *slog.Logger
}

// A Router routes the calls on keyspaces that reach one node. A [Dispatcher] adds the operations of the
// node itself, and the calls of other nodes.
type Router struct {
	cfg       Config
	revisions *replicas.Revisions
	// warnedOfEphemeral is set once the node has warned that it forwards ephemeral writes.
	warnedOfEphemeral atomic.Bool

	mu            sync.Mutex                        // protects strongHandles
	strongHandles map[strongKey]client.StrongHandle // nil after Close
}

// New returns a Router. The caller must Close it.
func New(cfg Config) *Router {
	return &Router{cfg: cfg, revisions: replicas.NewRevisions(), strongHandles: make(map[strongKey]client.StrongHandle)}
}

// Call implements client.Caller. It creates a missing keyspace only for a Put or an
// Update, whereas [Router.Keyspace] creates it as soon as the handle is requested.
func (r *Router) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	return r.callForClient(ctx, c, rejectAtNode)
}

func (r *Router) callForClient(ctx context.Context, c *client.Call, atNode Executor) (client.Reply, error) {
	if op.IsNonBlocking(ctx) {
		return r.getFromMemory(ctx, c)
	}
	if err := r.checkExpectation(ctx, c); err != nil {
		return client.Reply{}, err
	}
	if c.Author == author.Restore && r.cfg.ProtocolVersion() >= protocol.RestoreMarks {
		ctx = author.WithRestore(ctx)
	}
	return r.call(ctx, c, false, atNode)
}

// Watch implements client.Caller.
func (r *Router) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	if err := r.checkExpectation(ctx, c); err != nil {
		return nil, err
	}
	return r.watch(ctx, c, false)
}

func (r *Router) call(ctx context.Context, c *client.Call, fromPeer bool, atNode Executor) (client.Reply, error) {
	var t target
	var err error
	switch spec := c.Op.Spec(); {
	case c.Member != "":
		return r.relay(ctx, c, fromPeer, atNode)
	case spec.Route == op.AtNode:
		return atNode(ctx, c, fromPeer)
	case spec.Route != op.AtReplica && spec.Route != op.AtSyncedReplica, spec.Deadline == op.Stream:
		err = fmt.Errorf("%w: this node does not know the operation %v", client.ErrBadRequest, c.Op)
	case c.Op == client.OpStrong:
		return r.callStrong(ctx, c, fromPeer)
	case c.Op == client.OpHistory:
		t, err = r.resolveLazily(c.Keyspace, fromPeer)
	case spec.Request == op.ReqPast:
		if t, err = r.resolveLazily(c.Keyspace, fromPeer); err == nil && !t.awaitIsStrong(ctx) {
			return r.callHistory(ctx, c, fromPeer) // only some replicas keep the history
		}
		t.strong = true
	case spec.Has(op.Creates):
		if c.Op == client.OpUpdate {
			if err := client.CheckChanges(c.Steps); err != nil {
				return client.Reply{}, err // an invalid update must not create the keyspace
			}
		}
		t, err = r.resolveForWrite(c.Keyspace, fromPeer)
	default:
		if t, err = r.resolveOrAwait(ctx, c, fromPeer); err != nil {
			return r.replyMissing(ctx, c, err)
		}
	}
	if err != nil {
		return client.Reply{}, err
	}
	if t.shadowed {
		renamed := *c
		renamed.Keyspace, c = t.name, &renamed
	}
	return t.Call(ctx, c)
}

func (r *Router) callHistory(ctx context.Context, c *client.Call, fromPeer bool) (reply client.Reply, err error) {
	reply.Document, err = r.cfg.History(ctx, c, fromPeer)
	return reply, err
}

func (r *Router) watch(ctx context.Context, c *client.Call, fromPeer bool) (client.Watch, error) {
	t, err := r.resolveForWrite(c.Keyspace, fromPeer)
	if err != nil {
		return nil, err
	}
	call := *c // copy c, because the watch keeps it after this function returns
	call.Keyspace = t.name
	w, err := t.Watch(ctx, &call)
	if err == nil && !fromPeer && !t.strong && !op.IsReadOnly(ctx) {
		r.cfg.Replicas.NoteWatched(ctx, t.name)
	}
	return w, err
}

// replyMissing answers c, whose keyspace lookup has failed with err. A missing keyspace that a
// client has watched is described as empty and without members.
func (r *Router) replyMissing(ctx context.Context, c *client.Call, err error) (client.Reply, error) {
	if c.Op == client.OpInfo && errors.Is(err, client.ErrNoKeyspace) && r.cfg.Replicas.Watched(ctx, c.Keyspace) {
		return client.Reply{Document: missing.Info(c.Keyspace)}, nil
	}
	return missing.Reply(c, err)
}

// relay executes a read that the client has addressed to one specific node, c.Member.
// That node, which may be this one, answers from its own state and never forwards the
// read.
func (r *Router) relay(ctx context.Context, c *client.Call, fromPeer bool, atNode Executor) (client.Reply, error) {
	call := *c
	call.Member = ""
	switch {
	case fromPeer:
		return client.Reply{}, fmt.Errorf("%w: a request can be relayed only once, and another node has already relayed this one", client.ErrBadRequest)
	case c.Member == r.cfg.Name:
		return r.call(ctx, &call, true, atNode)
	}
	return r.cfg.Forwarder.CallPeer(ctx, c.Member, &call)
}

// resolveForWrite returns the target for a keyspace that need not exist yet.
func (r *Router) resolveForWrite(name string, fromPeer bool) (target, error) {
	if base, ok := strings.CutSuffix(name, client.EventualSuffix); ok {
		return r.resolveShadowed(base)
	}
	if err := client.CheckKeyspaceName(name); err != nil {
		return target{}, err
	}
	t := target{router: r, name: name, fromPeer: fromPeer, strong: r.cfg.Strong.IsStrong(name)}
	if fromPeer && !t.strong && !r.cfg.Replicas.Wants(name) {
		return target{}, replicas.ErrNotHeld
	}
	return t, nil
}

// resolveExisting returns the target for a keyspace that must exist. If this node is
// configured to replicate the keyspace but does not know it, it returns an error for
// which [missing.Is] reports true.
func (r *Router) resolveExisting(name string, fromPeer bool) (target, error) {
	if base, ok := strings.CutSuffix(name, client.EventualSuffix); ok {
		return r.resolveShadowed(base)
	}
	set := r.cfg.Replicas
	replica := set.Get(name)
	if replica == nil {
		set.Discover(name)
		replica = set.Get(name)
	}
	t := target{router: r, name: name, fromPeer: fromPeer, strong: r.cfg.Strong.IsStrong(name)}
	if t.strong || replica != nil {
		return t, nil
	}
	if err := client.CheckKeyspaceName(name); err != nil {
		return target{}, err
	}
	switch {
	case set.Missing(name):
		return target{}, set.MissingError(name)
	case fromPeer && set.Get(name) == nil:
		return target{}, replicas.ErrNotHeld
	}
	return t, nil
}

// resolveOrAwait is resolveExisting for the keyspace of c. A consistency token in c proves
// that the keyspace was created, so resolveOrAwait then waits until this node learns of it.
func (r *Router) resolveOrAwait(ctx context.Context, c *client.Call, fromPeer bool) (target, error) {
	t, err := r.resolveExisting(c.Keyspace, fromPeer)
	if err == nil || !missing.Is(err) {
		return t, err
	}
	if invalid := missing.Check(c); invalid != nil {
		return t, invalid
	}
	if c.After() == "" {
		return t, err
	}
	_, waitErr := r.cfg.Replicas.AwaitKeyspace(ctx, c.Keyspace, c.After(), func() bool {
		t, err = r.resolveExisting(c.Keyspace, fromPeer)
		return !missing.Is(err)
	})
	if waitErr != nil {
		return t, waitErr
	}
	return t, err
}

// resolveLazily returns a target without checking whether the keyspace exists. That
// check happens when the call is executed, and may then wait for a newly started node
// to learn the list of keyspaces.
func (r *Router) resolveLazily(name string, fromPeer bool) (target, error) {
	base, shadowed := strings.CutSuffix(name, client.EventualSuffix)
	return target{router: r, name: base, fromPeer: fromPeer, shadowed: shadowed}, client.CheckKeyspaceName(base)
}

// resolveShadowed returns the target for NAME~eventual. That name refers to eventual
// data that has the same name as a strong keyspace. Such data exists if it was written
// at a node that did not know of the strong keyspace.
func (r *Router) resolveShadowed(name string) (target, error) {
	if r.cfg.Replicas.Get(name) == nil || holdings.IsSystem(name) || !r.cfg.Strong.Exists(name) {
		return target{}, errNotShadowed(name)
	}
	return target{router: r, name: name, shadowed: true}, nil
}

func errNotShadowed(name string) error {
	return fmt.Errorf("%w: strong keyspace %s does not shadow any eventual data: the suffix ~eventual works only if this node has both a strong and an eventual keyspace of that name", client.ErrNoKeyspace, name)
}
