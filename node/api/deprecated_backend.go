package api

import (
	"cmp"
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/node/internal/missing"
)

// A backendCaller adapts a [Backend] and its optional interfaces to client.Caller, for [NewServer]. A real node does
// not use it, and new operations are not added to it.
type backendCaller struct{ backend Backend }

// Watch implements client.Caller.
func (b backendCaller) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	ks, err := b.backend.Keyspace(ctx, c.Keyspace)
	if err != nil {
		return nil, err
	}
	return ks.Watch(ctx, c.Key, c.Watch)
}

// Call implements client.Caller.
func (b backendCaller) Call(ctx context.Context, c *client.Call) (r client.Reply, err error) {
	if op.IsNonBlocking(ctx) {
		return b.getFromMemory(ctx, c)
	}
	if c.Member != "" {
		if relayer, ok := b.backend.(Relayer); ok {
			return relayer.Relay(ctx, c)
		}
		return r, fmt.Errorf("%w: this node does not support querying other members", client.ErrBadRequest)
	}
	switch c.Op {
	case client.OpUpdate:
		if err := client.CheckChanges(c.Steps); err != nil {
			return r, err // an invalid update must not create the keyspace
		}
		fallthrough
	case client.OpPut:
		ks, err := b.backend.Keyspace(ctx, c.Keyspace)
		if err != nil {
			return r, err
		}
		return c.On(ctx, ks)
	case client.OpGet, client.OpDelete, client.OpList, client.OpInfo, client.OpDigest, client.OpView, client.OpElements:
		return b.callExisting(ctx, c)
	case client.OpKeyspaces:
		r.Document, err = b.backend.Keyspaces(ctx)
	case client.OpMembers:
		r.Document, err = b.backend.Members(ctx)
	case client.OpStatus:
		r.Document, err = b.backend.Status(ctx)
	case client.OpLeave:
		err = b.backend.Leave(ctx)
	case client.OpForceLeave:
		err = b.backend.ForceLeave(ctx, c.Key)
	case client.OpStrong, client.OpCreateKeyspace, client.OpRemoveKeyspace, client.OpStrongInfo, client.OpAddVoter,
		client.OpRemoveVoter, client.OpDecommission, client.OpRecoverKeyspace, client.OpTakeBack, client.OpCompareReplicas:
		return b.callStrong(ctx, c)
	default:
		return b.callOptional(ctx, c)
	}
	return r, err
}

// getFromMemory executes a non-blocking Get; see op.NonBlocking.
func (b backendCaller) getFromMemory(ctx context.Context, c *client.Call) (client.Reply, error) {
	o := cmp.Or(c.Get, &client.GetOptions{})
	strong, _ := b.backend.(StrongBackend)
	if c.Member != "" || o.After != "" || o.Token != nil || o.Linearizable || o.Revision != 0 || !o.Local && strong != nil && strong.IsStrong(c.Keyspace) {
		return client.Reply{}, op.ErrWouldBlock
	}
	if holder, ok := b.backend.(Holder); ok {
		if ks := holder.Here(c.Keyspace); ks != nil {
			return c.On(ctx, ks)
		}
	} else if ks, err := b.backend.Lookup(c.Keyspace); err == nil {
		return c.On(ctx, ks)
	}
	return client.Reply{}, op.ErrWouldBlock
}

// callExisting executes a call that does not create its keyspace.
func (b backendCaller) callExisting(ctx context.Context, c *client.Call) (client.Reply, error) {
	ks, err := b.backend.Lookup(c.Keyspace)
	if missing.Is(err) {
		if err := missing.Check(c); err != nil {
			return client.Reply{}, err
		}
		if after := c.After(); after != "" {
			ks, err = b.backend.Arrival(ctx, c.Keyspace, after)
		}
	}
	if err != nil {
		return missing.Reply(c, err)
	}
	return c.On(ctx, ks)
}

// callStrong executes the operations that need a StrongBackend.
func (b backendCaller) callStrong(ctx context.Context, c *client.Call) (r client.Reply, err error) {
	if admin, ok := b.backend.(KeyspaceAdmin); ok && c.Op == client.OpRemoveKeyspace {
		return r, admin.RemoveKeyspace(ctx, c.Keyspace)
	}
	s, ok := b.backend.(StrongBackend)
	if !ok {
		return r, fmt.Errorf("%w: this node has no strong keyspaces", client.ErrNeedsStrong)
	}
	switch c.Op {
	case client.OpStrong:
		r.Document, err = s.StrongCall(ctx, c.Keyspace, c.Strong)
	case client.OpCreateKeyspace:
		err = s.CreateKeyspace(ctx, *c.Spec)
	case client.OpRemoveKeyspace:
		err = s.RemoveKeyspace(ctx, c.Keyspace)
	case client.OpStrongInfo:
		r.Document, err = s.StrongInfo(ctx, c.Keyspace)
	case client.OpAddVoter:
		err = s.AddVoter(ctx, c.Keyspace, c.Key)
	case client.OpRemoveVoter:
		err = s.RemoveVoter(ctx, c.Keyspace, c.Key)
	case client.OpDecommission:
		err = s.Decommission(ctx, c.Key)
	case client.OpRecoverKeyspace:
		r.Document, err = s.RecoverKeyspace(ctx, c.Keyspace, c.Key)
	default:
		return b.callOptional(ctx, c)
	}
	return r, err
}

// Optional interfaces of a Backend that were never exported. A Backend that embeds a *node.Node implements them.
type (
	healthReporter interface {
		Health(ctx context.Context) client.Health
	}
	forcedLeaver interface {
		LeaveByForce(ctx context.Context) error
	}
	voterCounter interface {
		SetVoters(ctx context.Context, keyspace string, voters int) error
	}
	recoverer interface {
		Recover(ctx context.Context, o client.RecoverOptions) (client.Recovery, error)
		StartEpoch(ctx context.Context, spec client.KeyspaceSpec, o client.EpochOptions) (uint64, error)
	}
	replicaMaintainer interface {
		CompareReplicas(ctx context.Context, keyspace string) (client.ReplicaComparison, error)
		TakeBack(ctx context.Context, server string) error
	}
)

// callOptional executes the operations of the remaining optional interfaces.
func (b backendCaller) callOptional(ctx context.Context, c *client.Call) (r client.Reply, err error) {
	operator, _ := b.backend.(client.KeyspaceOperator)
	witness, _ := b.backend.(Witness)
	inspector, _ := b.backend.(Inspector)
	health, _ := b.backend.(healthReporter)
	leaver, _ := b.backend.(forcedLeaver)
	voters, _ := b.backend.(voterCounter)
	recovery, _ := b.backend.(recoverer)
	maintainer, _ := b.backend.(replicaMaintainer)
	switch {
	case c.Op == client.OpHistory && operator != nil:
		r.Document, err = operator.History(ctx, c.Keyspace, c.Key, c.History)
	case c.Op == client.OpSettings && operator != nil && c.Settings == nil:
		r.Document, err = operator.Settings(ctx, c.Keyspace)
	case c.Op == client.OpSettings && operator != nil:
		r.Document, err = operator.ChangeSettings(ctx, c.Keyspace, *c.Settings)
	case c.Op == client.OpKnown && witness != nil:
		r.Document, err = witness.Known(c.Keyspace, c.Life)
	case c.Op == client.OpInspect && inspector != nil:
		r.Document, err = inspector.Inspect(ctx, c.Key)
	case c.Op == client.OpReload && inspector != nil:
		r.Document, err = inspector.Reload(ctx, c.Key)
	case c.Op == client.OpHealth && health != nil:
		r.Document = health.Health(ctx)
	case c.Op == client.OpLeaveByForce && leaver != nil:
		err = leaver.LeaveByForce(ctx)
	case c.Op == client.OpSetVoters && voters != nil && c.Spec != nil:
		err = voters.SetVoters(ctx, c.Keyspace, c.Spec.Voters)
	case c.Op == client.OpRecover && recovery != nil && c.Recover != nil:
		r.Document, err = recovery.Recover(ctx, *c.Recover)
	case c.Op == client.OpStartEpoch && recovery != nil && c.Spec != nil && c.Epoch != nil:
		spec := *c.Spec
		spec.Name = c.Keyspace // use the keyspace name against which permissions were checked
		r.Document, err = recovery.StartEpoch(ctx, spec, *c.Epoch)
	case c.Op == client.OpCompareReplicas && maintainer != nil:
		r.Document, err = maintainer.CompareReplicas(ctx, c.Keyspace)
	case c.Op == client.OpTakeBack && maintainer != nil:
		err = maintainer.TakeBack(ctx, c.Key)
	default:
		err = errUnsupported(c.Op)
	}
	return r, err
}
