package route

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

// A new replica is "joining" until its initial sync is complete. Until then it lacks
// some values, so its reads are forwarded to another replica. Writes need care too,
// because a write can replace or remove only the values that the local replica already
// has. A write that depends on missing values therefore waits for them, or fails.
const (
	// joinWriteTimeout bounds how long a write waits for the initial sync.
	joinWriteTimeout = 5 * time.Second
	// catchUpTimeout replaces joinWriteTimeout in two cases in which waiting longer is
	// of little use: the initial sync is already complete, or the write came from a
	// node that can retry it at another replica.
	catchUpTimeout = time.Second
)

// readWhileJoining executes a read at another node, because the local replica is still
// in its initial sync.
func (t *target) readWhileJoining(ctx context.Context, c *client.Call, replica *replicas.Replica) (client.Reply, error) {
	if c.Op == client.OpGet && c.After() == "" {
		if v, wrote := replica.Keyspace.Written(c.Key); wrote {
			return t.getOwnWrite(ctx, c, replica, v)
		}
	}
	reply, err := t.readRemote(ctx, c, replica)
	if !forward.Unreached(err) {
		return reply, err
	}
	return t.readPartial(ctx, c, replica, err)
}

// getOwnWrite forwards the read of a key that this node wrote, as version v, during its
// initial sync. The remote replica waits for that write before it answers, so that
// clients read their own writes.
func (t *target) getOwnWrite(ctx context.Context, c *client.Call, replica *replicas.Replica, v client.Version) (client.Reply, error) {
	call, opts := *c, *cmp.Or(c.Get, &client.GetOptions{})
	opts.After, call.Get = v.Token(), &opts
	attempt, cancel := context.WithTimeout(ctx, forward.AttemptTimeout)
	defer cancel()
	reply, err := t.readRemote(attempt, &call, replica)
	// Treat a remote replica that is behind like an unreachable one. The client sent no
	// consistency token, so it does not expect client.ErrNotCaughtUp.
	behind := ctx.Err() == nil && (attempt.Err() != nil || errors.Is(err, client.ErrNotCaughtUp))
	if err == nil || !forward.Unreached(err) && !behind {
		return reply, err
	}
	return t.readPartial(ctx, c, replica, err)
}

// readPartial answers a read from the local replica during its initial sync, as a
// fallback after reading from another node failed with cause. The local data may be
// incomplete, so only a Get of a value that has already arrived succeeds. Every other
// read returns client.ErrJoining.
func (t *target) readPartial(ctx context.Context, c *client.Call, replica *replicas.Replica, cause error) (client.Reply, error) {
	if c.Op == client.OpGet || replica.Serves() { // the initial sync may have completed meanwhile
		if reply, err := execute(ctx, replica.Keyspace, c); replica.Serves() || !errors.Is(err, client.ErrNotFound) {
			return reply, err
		}
	}
	return client.Reply{}, t.errNoSyncedReplica(cause)
}

// errNoSyncedReplica returns the error for a read that the local replica cannot answer during
// its initial sync, after reading from another node failed with cause.
func (t *target) errNoSyncedReplica(cause error) error {
	return fmt.Errorf("%w: keyspace %s is still being copied to this node, and no other replica answered: %w", client.ErrJoining, t.name, cause)
}

// readRemote forwards a read because the local replica is still in its initial sync. It
// records which keys the read returned, so that later writes to them can wait for their
// values.
func (t *target) readRemote(ctx context.Context, c *client.Call, replica *replicas.Replica) (client.Reply, error) {
	var token client.Token
	call, callerToken := withTokens(c, c.After(), &token)
	reply, err := t.forward(ctx, call, false)
	if token != "" && callerToken != nil {
		*callerToken = token
	}
	if err == nil || errors.Is(err, client.ErrWrongType) { // that error also reveals that the key exists
		replica.RemoteReads.Record(c, token)
	}
	return reply, err
}

// needsCurrentValues reports whether the write c can only work correctly if the replica
// has the current values of its keys, as for a delete. Other writes are safe without
// those values: they merge with them later, like concurrent writes.
func needsCurrentValues(c *client.Call) bool {
	return c.Op == client.OpDelete || slices.ContainsFunc(c.Steps, func(step client.Change) bool {
		switch step.Verb {
		case client.VerbPut, client.VerbCounterAdd, client.VerbIncrement, client.VerbSetAdd, client.VerbMapPut, client.VerbLogAppend,
			client.VerbFlagEnable, client.VerbInverseFlagDisable:
			return false
		}
		return true
	})
}

// awaitOverwritten blocks the write c until the local replica, which may be nil, has
// received the values that c replaces or removes.
//
// If those values do not arrive, the write normally proceeds anyway. It fails only if
// it removes a key that this node has just read from another replica for a client. The
// client has seen that key, but the removal would silently do nothing.
func (t *target) awaitOverwritten(ctx context.Context, c *client.Call, replica *replicas.Replica) error {
	if replica == nil || !c.Changes() || !replica.GatesWrites() {
		return nil
	}
	token, readRemotely := replica.RemoteReads.Overlap(c)
	timeout := joinWriteTimeout
	if t.fromPeer && !replica.Serves() { // assume that the client has read the key at another replica, through the forwarding node
		readRemotely, timeout = true, catchUpTimeout
	}
	if !readRemotely && !needsCurrentValues(c) {
		return nil
	}
	ctx, cancel := wait.WithMargin(ctx)
	defer cancel()
	state, err := t.router.cfg.Replicas.AwaitSync(ctx, replica, timeout)
	switch {
	case err != nil:
		return err
	case state == knowledge.Copying:
		return fmt.Errorf("%w: nothing was written, because keyspace %s is still being copied to this node; retry, or use another node", client.ErrJoining, t.name)
	case !readRemotely:
		return nil
	case state == knowledge.Complete:
		catchUp, cancel := context.WithTimeout(ctx, catchUpTimeout)
		defer cancel()
		if replica.Keyspace.Await(catchUp, token) == nil {
			replica.RemoteReads.Arrived(token)
			return nil
		}
	}
	if needsCurrentValues(c) {
		return fmt.Errorf("%w: nothing was written, because this node has not received the values of keyspace %s that the write would change; retry, or use another node", client.ErrJoining, t.name)
	}
	return nil
}
