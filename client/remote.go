package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

// Call implements Caller. If ctx has no deadline, the call times out after
// DialOptions.Timeout plus the duration of [Call.Waits].
func (c *Client) Call(ctx context.Context, call *Call) (Reply, error) {
	if err := call.check(); err != nil {
		return Reply{}, err
	}
	if c.opts.Member != "" && call.Member == "" {
		if !call.relayable() {
			return Reply{}, fmt.Errorf("%w: this client relays its calls to member %s, but only single reads can be relayed, not operation %v; connect to that member directly", ErrBadRequest, c.opts.Member, call.Op)
		}
		relayed := *call
		relayed.Member = c.opts.Member
		call = &relayed
	}
	blockFor := max(call.Waits(), 0)
	if blockFor > 0 && call.Op == OpStrong {
		select {
		case c.waits <- struct{}{}:
			defer func() { <-c.waits }()
		default: // too many calls are blocked at the node already, so send this one without Wait; the caller polls
			poll, strong := *call, *call.Strong
			strong.Wait, poll.Strong = 0, &strong
			call, blockFor = &poll, 0
		}
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.opts.Timeout+blockFor)
		defer cancel()
	}
	var a rawReply
	if err := c.roundTrip(ctx, call, &a); err != nil {
		return Reply{}, call.notCaughtUp(err)
	}
	reply, err := a.toReply(call)
	return reply, call.notCaughtUp(err)
}

// do is Call for operations that return only an error.
func (c *Client) do(ctx context.Context, call *Call) error {
	_, err := c.Call(ctx, call)
	return err
}

// check rejects calls that every node would reject, or that the protocol cannot encode.
func (c *Call) check() error {
	switch c.Op {
	case OpPut:
		return copyOf(c.Put).Acks.Check()
	case OpDelete:
		return copyOf(c.Delete).Acks.Check()
	case OpUpdate:
		return cmp.Or(CheckChanges(c.Steps), copyOf(c.Update).Acks.Check())
	case OpView:
		return c.Get.Check(ModeEventual) // strong keyspaces have no views
	case OpStrong:
		if c.Strong == nil {
			return fmt.Errorf("%w: a Call with operation %v must set Call.Strong", ErrBadRequest, c.Op)
		}
	case OpWatch:
		return fmt.Errorf("%w: operation %v requires Caller.Watch and cannot be passed to Caller.Call", ErrBadRequest, c.Op)
	case OpList, OpElements, OpHistory:
		if limit := min(copyOf(c.List).Limit, copyOf(c.Elements).Limit, copyOf(c.History).Limit); limit < 0 {
			return errLimit(limit)
		}
	case OpSettings:
		return copyOf(c.Settings).Check()
	case OpForceLeave:
		if len(c.Key) == 0 || len(c.Key) > maxMember {
			return fmt.Errorf("%w: a member name must be 1 to %d bytes, got %d", ErrBadRequest, maxMember, len(c.Key))
		}
	case OpCreateKeyspace, OpSetVoters:
		if c.Spec != nil && c.Spec.Voters < 0 {
			return fmt.Errorf("%w: the number of voters must be 1, 3 or 5, got %d", ErrBadRequest, c.Spec.Voters)
		}
	case OpAddVoter, OpRemoveVoter, OpDecommission, OpRecoverKeyspace, OpTakeBack:
		if len(c.Key) > maxMember {
			return fmt.Errorf("%w: a server name must be 1 to %d bytes, got %d", ErrBadRequest, maxMember, len(c.Key))
		}
	}
	return nil
}

// maxMember is the maximum length of a member name in bytes.
const maxMember = 128

func errLimit(limit int) error {
	return fmt.Errorf("%w: limit must not be negative, got %d", ErrBadRequest, limit)
}

// notCaughtUp wraps err in ErrNotCaughtUp if the call is a read that timed out or was
// canceled, and may have been waiting for a consistency token. It returns other errors
// unchanged.
func (c *Call) notCaughtUp(err error) error {
	if err != nil && !c.Changes() && c.After() != "" && (errors.Is(err, ErrTimeout) || errors.Is(err, context.Canceled)) {
		return fmt.Errorf("%w: %w", ErrNotCaughtUp, err)
	}
	return err
}

// replyMargin is how much shorter the timeout sent to the node is than the caller's
// own, so that the node's reply arrives before the caller's deadline. That reply says
// more than a local timeout does: for example, that nothing was applied. For short
// timeouts, the margin is limited to an eighth of the timeout.
const replyMargin = 50 * time.Millisecond

// roundTrip waits for a connection, sends the call, and retries on a new connection
// when that is safe. ctx must have a deadline. The reply is stored in a, because the
// struct is too large to return cheaply.
func (c *Client) roundTrip(ctx context.Context, call *Call, a *rawReply) error {
	for start := time.Now(); ; {
		if err := ctx.Err(); err != nil {
			return contextError(err)
		}
		cn, err := c.await(ctx)
		if err != nil {
			return err
		}
		var timeout time.Duration
		if deadline, ok := ctx.Deadline(); ok {
			left := time.Until(deadline)
			timeout = max(left-min(left/8, replyMargin), time.Microsecond)
		}
		sent, err := cn.call(ctx, call, timeout, a)
		if failure := cmp.Or(err, a.err); failure != nil && (isOutage(failure) || errors.Is(failure, context.DeadlineExceeded)) {
			c.noteOutage(cn, call)
		}
		if err == nil {
			if cn.member != "" && a.err == nil && call.serverOnly() {
				return fmt.Errorf("%w: node %s is not a server, so its reply to operation %v cannot be trusted: only servers may execute that operation. Connect to a server", ErrDenied, cn.member, call.Op)
			}
			if c.shouldFailOver(call, a.err) && time.Since(start) < drainRetryWindow && wait.Sleep(ctx, minBackoff) == nil {
				continue
			}
			return nil
		}
		if errors.Is(err, errNotSent) || errors.Is(err, errLost) {
			c.discard(cn)
			if c.isClosed() {
				err = ErrClosed
			} else if !sent || !call.Changes() {
				continue
			}
		} else {
			err = contextError(err)
		}
		if sent && call.Changes() {
			err = fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
		}
		return err
	}
}

// drainRetryWindow is how long a client with several addresses keeps retrying a call
// that a stopping node rejects. Retries may reach the same node for a while, because a
// node can start rejecting calls before it tells its clients to disconnect.
const drainRetryWindow = 2 * time.Second

// shouldFailOver reports whether a call that failed with err should be retried on
// another node. That is the case if the node rejected the call without executing it, as
// a node does while shutting down. Strong calls are excluded, because strongHandle
// retries them itself.
func (c *Client) shouldFailOver(call *Call, err error) bool {
	if call.Op == OpLeave || call.Op == OpLeaveByForce || call.Op == OpChangeServices {
		return false // these calls change the node that receives them, and a retry could reach a different node
	}
	return err != nil && len(c.addrs) > 1 && !c.opts.FailFast && call.Op != OpStrong && (errors.Is(err, ErrDraining) || errors.Is(err, ErrUnavailable))
}

// contextError converts a context's error to the error of a call: an exceeded deadline
// also matches ErrTimeout.
func contextError(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w", ErrTimeout, err)
	}
	return err
}

// Keyspace implements Cluster. It does not contact the node.
func (c *Client) Keyspace(_ context.Context, name string) (Keyspace, error) {
	if err := CheckKeyspaceAddress(name); err != nil {
		return nil, err
	}
	if c.isClosed() {
		return nil, ErrClosed
	}
	return NewKeyspace(c, name), nil
}

// Keyspaces implements Cluster.
func (c *Client) Keyspaces(ctx context.Context) ([]KeyspaceInfo, error) {
	return documentOf[[]KeyspaceInfo](c.Call(ctx, &Call{Op: OpKeyspaces}))
}

// Members implements Cluster.
func (c *Client) Members(ctx context.Context) ([]Member, error) {
	return documentOf[[]Member](c.Call(ctx, &Call{Op: OpMembers}))
}

// Status implements Cluster.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return documentOf[Status](c.Call(ctx, &Call{Op: OpStatus}))
}

// Leave implements Cluster.
func (c *Client) Leave(ctx context.Context) error {
	return c.do(ctx, &Call{Op: OpLeave})
}

// ForceLeave implements Cluster.
func (c *Client) ForceLeave(ctx context.Context, name string) error {
	return c.do(ctx, &Call{Op: OpForceLeave, Key: name})
}

// Known returns the encoded set of writes that the node's replica of a keyspace has
// seen. Nodes call it on each other to find out which writes a consistency token stands
// for; applications do not need it.
//
// keyspace is the keyspace's internal ID. lifetime distinguishes the replica from
// earlier and later replicas of the keyspace on that node. Known returns ErrNotFound if
// the node no longer has that replica.
func (c *Client) Known(ctx context.Context, keyspace string, lifetime uint32) ([]byte, error) {
	return documentOf[[]byte](c.Call(ctx, &Call{Op: OpKnown, Keyspace: keyspace, Life: lifetime}))
}

// Settings implements KeyspaceOperator.
func (c *Client) Settings(ctx context.Context, keyspace string) (KeyspaceSettings, error) {
	return c.ChangeSettings(ctx, keyspace, SettingsChange{})
}

// ChangeSettings implements KeyspaceOperator.
func (c *Client) ChangeSettings(ctx context.Context, keyspace string, change SettingsChange) (KeyspaceSettings, error) {
	if err := CheckKeyspaceAddress(keyspace); err != nil {
		return KeyspaceSettings{}, err
	}
	return documentOf[KeyspaceSettings](c.Call(ctx, &Call{Op: OpSettings, Keyspace: keyspace, Settings: &change}))
}

// History implements KeyspaceOperator.
func (c *Client) History(ctx context.Context, keyspace, key string, o *HistoryOptions) (History, error) {
	if err := CheckKeyspaceAddress(keyspace); err != nil {
		return History{}, err
	}
	return documentOf[History](c.Call(ctx, &Call{Op: OpHistory, Keyspace: keyspace, Key: key, History: o}))
}
