package route

import (
	"context"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/strongwrite"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/node/strong"
)

// A target is a keyspace name as resolved by a Router. It implements client.Caller for that
// keyspace. It refers to no replica, so it stays valid when the keyspace moves or is removed.
type target struct {
	router   *Router
	name     string
	fromPeer bool // the calls come from another node, and must not be forwarded again
	shadowed bool // the calls address an eventual keyspace that is hidden by a strong keyspace of the same name
	strong   bool // the name was resolved to a strong keyspace, and never means an eventual one

	// list is set if the target serves the pages of a single List.
	list *listState
}

// A placement says where a call executes. There are four cases:
//
//   - If the field local is set, the call executes on that keyspace.
//   - If the field missing is true, the keyspace does not exist.
//   - If only the field replica is set, that replica is still in its initial sync, and
//     the call is a read that it cannot answer yet.
//   - Otherwise, the call is forwarded to another node.
type placement struct {
	local   client.Keyspace   // executes the call: an eventual replica, a Raft replica or a mirror
	replica *replicas.Replica // this node's replica, if the keyspace is eventual
	strong  bool              // the keyspace is strong
	missing bool              // the keyspace does not exist, and the call does not create it

	// awaitLocal is set if this server is about to open its own Raft replica. If no
	// other server accepts the forwarded call, the call then waits for that replica.
	awaitLocal bool
}

// place decides where a call executes. A call on a strong keyspace executes locally if
// this node has a Raft replica, or a mirror that is fresh enough for the call. A call
// on an eventual keyspace executes locally if this node has a replica; a read also
// requires that the replica's initial sync is complete. All other calls are forwarded.
func (t *target) place(ctx context.Context, c *client.Call) (placement, error) {
	writes := c.Changes()
	if c.Op.Spec().Route == op.AtSyncedReplica {
		if ks, replica := t.placeAtOnce(t.router.cfg.Replicas.Get(t.name), writes, addsData(c)); replica != nil {
			return placement{local: ks, replica: replica}, nil
		}
	}
	switch {
	case writes && system.IsReadOnly(t.name):
		return placement{}, system.CheckUserName(t.name)
	case t.awaitIsStrong(ctx):
		return t.placeStrong(ctx, c)
	}
	return t.placeEventual(ctx, c)
}

// placeAtOnce is the fast path for routing reads and writes of keys. It returns the
// local keyspace if that keyspace can execute the call without waiting. Otherwise it
// returns nil, and the caller must use target.place. For an eventual keyspace, it takes
// no lock.
//
// replica is this node's replica of the eventual keyspace, or nil. If the call will
// execute on it, it is also returned as the second result.
func (t *target) placeAtOnce(replica *replicas.Replica, writes, addsData bool) (client.Keyspace, *replicas.Replica) {
	if writes && replica != nil && (replica.GatesWrites() || t.router.cfg.Replicas.NeedsClaim(replica)) {
		return nil, nil
	}
	switch {
	case addsData && t.router.cfg.Capacity.Check() != nil, writes && system.IsReadOnly(t.name):
		// The call must be rejected. Leave that to the slow path, which returns the
		// error.
	case replica != nil && !t.strong && (t.shadowed || !replica.Shadowed()):
		if !replica.BehindWatermark.Load() && (writes && !replica.Leaving() || !writes && replica.Serves() && !mayMissKeys(t.router.cfg.Replicas, replica)) {
			return replica.Keyspace, replica
		}
	case !t.shadowed:
		if space, ok := t.router.cfg.Strong.Voter(t.name); ok && !space.OutOfContact() {
			return space, nil
		}
	}
	return nil, nil
}

// placeInMemory returns the local keyspace that can answer the Get c without blocking, or nil.
func (r *Router) placeInMemory(c *client.Call) client.Keyspace {
	o := c.Get
	if c.Op != client.OpGet || c.Member != "" || o != nil && (o.After != "" || o.Token != nil || o.Linearizable || o.Revision != 0) {
		return nil
	}
	if replica := r.cfg.Replicas.Get(c.Keyspace); replica != nil && !replica.Shadowed() {
		if c.ExpectStrong { // checkExpectation decides
			return nil
		}
		t := target{router: r, name: c.Keyspace}
		ks, _ := t.placeAtOnce(replica, false, false)
		return ks
	}
	if o == nil || !o.Local || !r.cfg.Strong.Exists(c.Keyspace) { // only reads that allow stale data (Local) can skip the Raft leader
		return nil
	}
	if space, ok := r.cfg.Strong.Local(c.Keyspace); ok {
		if space.Replaying() {
			return nil
		}
		return space
	}
	if mirror, ok := r.cfg.Mirrors.Readable(c.Keyspace); ok {
		return mirror
	}
	return nil
}

// placeLinearizable returns the local Raft replica for the Get c, if c is a linearizable read
// without further options. Otherwise it returns nil.
func (r *Router) placeLinearizable(c *client.Call) *strong.Space {
	o := c.Get
	if c.Op != client.OpGet || c.Member != "" || o != nil && (o.After != "" || o.Token != nil || o.Local || o.Revision != 0 || o.Siblings) {
		return nil
	}
	if space, ok := r.cfg.Strong.Voter(c.Keyspace); ok && !space.OutOfContact() {
		return space
	}
	return nil
}

// awaitIsStrong reports whether the target's name refers to a strong keyspace. It
// checks again even if the name was not strong when it was resolved, because the node
// may have learned of the keyspace since. For an unknown name, it first waits until the
// node has received the list of keyspaces from a peer.
func (t *target) awaitIsStrong(ctx context.Context) bool {
	cfg := &t.router.cfg
	switch {
	case t.strong:
		return true
	case t.shadowed || holdings.IsSystem(t.name):
		return false
	case cfg.Replicas.Get(t.name) == nil && !t.fromPeer:
		_ = cfg.Replicas.AwaitDiscovery(ctx, t.name) // ignore the error: placeEventual will detect and report the same problem
	}
	return cfg.Strong.IsStrong(t.name)
}

// placeEventual decides where a call on an eventual keyspace executes. A write creates
// a missing keyspace if this node is configured to replicate it. A read or a watch
// never creates a keyspace.
//
// If a strong keyspace has the same name (t.shadowed), the call is never forwarded,
// because the peer would execute it on the strong keyspace.
func (t *target) placeEventual(ctx context.Context, c *client.Call) (p placement, err error) {
	// Check before forwarding, because an older node might ignore an option.
	if err := c.Check(client.ModeEventual); err != nil {
		return p, err
	}
	set, writes := t.router.cfg.Replicas, c.Changes()
	watches := c.Op == client.OpWatch && !c.Watch.Contents()

	p.replica = set.Get(t.name)
	switch {
	case p.replica != nil || !set.Wants(t.name):
	case !writes && !watches:
		if p.missing, err = t.awaitMissing(ctx, c.After()); p.missing || err != nil {
			return p, err
		}
		p.replica = set.Get(t.name) // it may have just arrived
	case c.Watch != nil && c.Watch.From != "" && c.Watch.From != feed.EmptyCursor && set.Removed(t.name):
		return p, system.ErrRemoved(t.name)
	case !set.Discover(t.name) && !set.KnowsKeyspaces():
		return p, replicas.NotSyncedError(t.name)
	case watches && !set.Discover(t.name):
		return placement{missing: true}, nil
	default:
		if p.replica, err = set.Open(t.name); err != nil {
			return p, err
		}
	}

	needsSync := !writes && c.Op.Spec().Route == op.AtSyncedReplica || c.Op == client.OpWatch && (t.fromPeer || !watches)
	switch {
	case p.replica == nil && t.shadowed:
		return p, errNotShadowed(t.name)
	case p.replica == nil:
		if t.fromPeer || c.History != nil && c.History.Local {
			return p, replicas.ErrNotHeld
		}
	case writes && p.replica.Leaving():
		return p, fmt.Errorf("%w: this node is leaving keyspace %s and no longer accepts writes to it; use another node", client.ErrUnavailable, t.name)
	case !needsSync || p.replica.Serves():
		p.local = p.replica.Keyspace
		if err := t.checkCapacity(c); err != nil || !writes {
			return p, err
		}
		return p, set.ClaimWrites(ctx, p.replica)
	case t.fromPeer:
		return p, client.ErrJoining
	case t.shadowed:
		return p, fmt.Errorf("%w: the data that you addressed as %s~eventual is still being copied to this node; retry, or use another node", client.ErrJoining, t.name)
	}
	return p, nil
}

// awaitMissing reports whether the keyspace is missing; see [replicas.Set.Missing].
//
// If the caller has a consistency token (the argument after), the keyspace must have
// been created somewhere. awaitMissing then waits for the keyspace to appear, and
// returns true only if it has been removed since.
func (t *target) awaitMissing(ctx context.Context, after client.Token) (bool, error) {
	set := t.router.cfg.Replicas
	found := func() bool { return !set.Missing(t.name) }
	if after == "" || found() {
		return !found(), nil
	}
	return set.AwaitKeyspace(ctx, t.name, after, found)
}

// placeStrong decides where a call on a strong keyspace executes.
func (t *target) placeStrong(ctx context.Context, c *client.Call) (placement, error) {
	cfg, p := &t.router.cfg, placement{strong: true}
	switch {
	case c.Op == client.OpHistory:
		return p, fmt.Errorf("%w: %s is strong; for the history of a key in a strong keyspace, read the key at an earlier revision", client.ErrNeedsEventual, t.name)
	case c.Op.Spec().Has(op.EventualOnly) && !strongwrite.ChangesExpiry(c):
		return p, client.ErrTypes(t.name)
	case c.Watch.Contents():
		return p, fmt.Errorf("%w: %s is strong; to get the contents of a strong keyspace at one revision, list it", client.ErrNeedsEventual, t.name)
	case t.list != nil && t.list.pinnedToPeer:
		return p, nil
	}

	space, ok := cfg.Strong.Local(t.name)
	if !ok && cfg.Strong.IsServer() {
		if p.awaitLocal = cfg.Strong.HeldElsewhere(t.name); !p.awaitLocal {
			space, ok = cfg.Strong.AwaitLocal(ctx, t.name)
		}
	}
	if ok && !t.fromPeer && needsLeader(c) && space.OutOfContact() && cfg.Strong.MayBeCutOff(t.name) {
		return p, nil // forward the call as an agent does, because another server may reach the leader
	}
	if ok {
		p.local = space
		return p, t.checkCapacity(c)
	}
	if allowsStaleRead(c) {
		if mirror, ok := cfg.Mirrors.Readable(t.name); ok {
			p.local = mirror
			return p, nil
		}
	}
	switch {
	case t.fromPeer:
		return p, replicas.ErrNotHeld
	case !t.router.awaitStrongExists(ctx, t.name):
		if err := t.router.createConfigured(ctx, t.name); err != nil {
			return p, err
		}
		return t.placeStrong(ctx, c)
	}
	return p, nil
}

// needsLeader reports whether c, a call on a strong keyspace, fails without a leader.
func needsLeader(c *client.Call) bool {
	switch c.Op {
	case client.OpStrong:
		return !strong.AcceptsStale(c.Strong)
	case client.OpGet:
		return c.Get == nil || !c.Get.Local
	case client.OpList:
		return c.List == nil || !c.List.Local
	}
	return c.Changes()
}

// allowsStaleRead reports whether c accepts possibly stale data, so that a read-only
// replica (mirror) may answer it.
func allowsStaleRead(c *client.Call) bool {
	switch {
	case c.Get != nil:
		return c.Get.Local && !c.Get.Linearizable && c.Get.Revision == 0 && c.Get.After == ""
	case c.List != nil:
		return c.List.Local && c.List.Revision == 0 && c.List.Seen == ""
	}
	return false
}

// checkCapacity rejects a call that adds data while the node is full.
func (t *target) checkCapacity(c *client.Call) error {
	if addsData(c) {
		return t.router.cfg.Capacity.Check()
	}
	return nil
}

// addsData reports whether c may increase the size of its keyspace.
func addsData(c *client.Call) bool {
	switch c.Op {
	case client.OpPut:
		return true
	case client.OpUpdate:
		return updateAddsData(c.Steps)
	case client.OpStrong:
		return c.Strong.Txn != nil && txnAddsData(c.Strong.Txn) || c.Strong.Program != nil && c.Strong.Program.AddsData()
	}
	return false
}

func updateAddsData(changes []client.Change) bool {
	return slices.ContainsFunc(changes, func(c client.Change) bool {
		return c.Verb != client.VerbDelete && c.Verb != client.VerbSetRemove && c.Verb != client.VerbMapRemove && c.Verb != client.VerbLogCap
	})
}

func txnAddsData(t *client.Txn) bool {
	return slices.ContainsFunc(slices.Concat(t.Then, t.Else), func(op client.TxnOp) bool {
		return op.Put != nil || op.Txn != nil && txnAddsData(op.Txn)
	})
}
