// Package strongwrite implements Put, Delete and changes of expiry on a strong keyspace in
// terms of the primitive calls. While the cluster has nodes of version 0.2 or earlier, a
// Put with a TTL first needs a lease grant.
//
// It is the only implementation of these writes. A local replica, a forwarding node and
// the API (for writes with a request ID) differ only in how they execute the primitives.
package strongwrite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
)

// revokeTimeout bounds the attempt to revoke the lease of a failed Put.
const revokeTimeout = time.Second

// An Executor executes one primitive call on the keyspace.
type Executor func(context.Context, *client.StrongCall) (client.StrongReply, error)

// Options modify a write. The zero value is usable.
type Options struct {
	// RequestID makes the write idempotent: a repetition returns the first result.
	RequestID string
	// GrantID is the request ID for the lease of a Put with a TTL. It must be derived from
	// RequestID, so that a repetition gets the same lease.
	GrantID string
	// Legacy restricts the transaction to the features that meshkv's first release
	// (protocol version 0) supports.
	Legacy bool
}

// Do executes c, which is a client.OpPut, a client.OpDelete, or a call for which
// ChangesExpiry is true. It does not modify c.
func Do(ctx context.Context, exec Executor, c *client.Call, o Options) (client.Reply, error) {
	if ChangesExpiry(c) {
		return changeExpiry(ctx, exec, c, o)
	}
	if err := cmp.Or(c.Check(client.ModeStrong), client.CheckKey(c.Key)); err != nil {
		return client.Reply{}, err
	}
	switch {
	case c.Op != client.OpPut || c.Put == nil || c.Put.TTL == 0:
		return commit(ctx, exec, c, o, 0)
	case c.Put.TTL < 0:
		return client.Reply{}, fmt.Errorf("%w: TTL %s is negative", client.ErrBadRequest, c.Put.TTL)
	case c.Put.Session != 0:
		return client.Reply{}, fmt.Errorf("%w: a key can have a session or a TTL, but not both", client.ErrBadRequest)
	}
	reply, err := commit(ctx, exec, c, o, c.Put.TTL)
	if !errors.Is(err, client.ErrNotUpgraded) {
		return reply, err
	}
	if c.Put.TTL < client.MinSessionTTL || c.Put.TTL > client.MaxSessionTTL {
		return reply, fmt.Errorf("%w: a TTL of %s; until then, a TTL in a strong keyspace must be from 1s to 24h", client.ErrNotUpgraded, c.Put.TTL)
	}
	return putWithLease(ctx, exec, c, o)
}

// commit executes c as one transaction. A nonzero ttl makes the key of a Put expire.
func commit(ctx context.Context, exec Executor, c *client.Call, o Options, ttl time.Duration) (client.Reply, error) {
	txn := c.Txn(o.Legacy)
	if ttl != 0 {
		txn.Then[0].Put.TTL = ttl
	}
	done, err := exec(ctx, &client.StrongCall{Kind: client.CallTxn, Request: o.RequestID, Txn: txn})
	if err != nil {
		return client.Reply{}, err
	}
	return c.Written(&done.Txn)
}

// putWithLease attaches the key to a new lease that is never renewed.
func putWithLease(ctx context.Context, exec Executor, c *client.Call, o Options) (client.Reply, error) {
	lease, err := exec(ctx, &client.StrongCall{Kind: client.CallGrant, Request: o.GrantID, TTL: c.Put.TTL.Milliseconds()})
	if err != nil {
		return client.Reply{}, err
	}
	put, opts := *c, *c.Put
	opts.Session, put.Put = lease.Session, &opts
	reply, err := commit(ctx, exec, &put, o, 0)
	if leaseUnused(err, o) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeTimeout)
		defer cancel()
		_, _ = exec(ctx, &client.StrongCall{Kind: client.CallRevoke, Session: lease.Session}) // if this fails, the lease expires by itself
	}
	if o.RequestID != "" && errors.Is(err, client.ErrSessionLost) {
		err = fmt.Errorf("%w: the TTL expired before the value was written; send it again with another request-id", err)
	}
	return reply, err
}

// leaseUnused reports whether it is safe to revoke the lease of a Put that returned
// err. It is safe only if the Put can never attach its key to the lease. In any other
// case, revoking the lease could delete a committed key.
func leaseUnused(err error, o Options) bool {
	if err == nil || errors.Is(err, client.ErrUnknownOutcome) {
		return false
	}
	// If the Put has a request ID, the client may retry it with the same lease, so the
	// lease must stay. ErrConflict and ErrNotHeld are exceptions: they are stored as
	// the request's final result, so a retry returns the same error and never uses the
	// lease.
	return o.RequestID == "" || errors.Is(err, client.ErrConflict) || errors.Is(err, client.ErrNotHeld)
}
