// Package selfdial lets an embedded node run backup and restore on itself. That code is
// in package transfer, which was written for the CLI and expects a client connection.
// This package provides a connection that calls the node directly.
package selfdial

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

const defaultTimeout = 10 * time.Second

// New returns a dialer whose connections use the node n directly instead of the
// network. The given Caller must execute calls on n with all permissions. The timeout
// limits each request, and defaults to 10s.
func New(n Node, caller client.Caller, timeout time.Duration) *remote.Dialer {
	if timeout <= 0 {
		timeout = defaultTimeout
	}
	const self = "unix:///self" // a placeholder that is never dialed
	dial := func(_ context.Context, addr string, o *client.DialOptions) (remote.Node, error) {
		if addr != self { // other members cannot be dialed; calls for them are relayed through this node
			return nil, client.ErrUnavailable
		}
		return &conn{Node: n, caller: caller, member: o.Member, timeout: timeout}, nil
	}
	return &remote.Dialer{Addr: self, Timeout: timeout, Dial: dial}
}

// A Node has the methods of node.Node that a connection uses.
type Node interface {
	client.Cluster
	client.KeyspaceOperator
	client.StrongCaller
	StartEpoch(ctx context.Context, spec client.KeyspaceSpec, o client.EpochOptions) (uint64, error)
}

// A conn adapts a node to the connection that package transfer
// expects. It gives each request its own deadline, so that one keyspace without a quorum
// cannot use up the time of the whole operation.
type conn struct {
	Node
	caller  client.Caller
	member  string // if set, Status and Keyspaces are relayed to this member
	timeout time.Duration
}

// Close does nothing, because the application owns the node.
func (c *conn) Close() error { return nil }

func (c *conn) Call(ctx context.Context, call *client.Call) (client.Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.caller.Call(ctx, call)
}

func (c *conn) Watch(ctx context.Context, call *client.Call) (client.Watch, error) {
	return c.caller.Watch(ctx, call)
}

// Keyspace returns a handle. Unlike Node.Keyspace, it does not create a missing
// keyspace: a dry run must change nothing, and a new eventual keyspace would prevent
// restoring a strong keyspace of the same name.
func (c *conn) Keyspace(_ context.Context, name string) (client.Keyspace, error) {
	return client.NewKeyspace(c, name), nil
}

// Strong returns a handle that needs no Close, because package transfer opens no session.
func (c *conn) Strong(_ context.Context, name string) (client.Strong, error) {
	return client.NewStrong(c, client.NewKeyspace(c, name)), nil
}

func (c *conn) Status(ctx context.Context) (client.Status, error) {
	return document[client.Status](c.Call(ctx, &client.Call{Op: client.OpStatus, Member: c.member}))
}

func (c *conn) Keyspaces(ctx context.Context) ([]client.KeyspaceInfo, error) {
	return document[[]client.KeyspaceInfo](c.Call(ctx, &client.Call{Op: client.OpKeyspaces, Member: c.member}))
}

func (c *conn) BackupSecurity(ctx context.Context, cursor string) (client.SecurityPage, error) {
	return document[client.SecurityPage](c.Call(ctx, &client.Call{Op: client.OpBackupSecurity, Key: cursor}))
}

func (c *conn) RestoreSecurity(ctx context.Context, r client.SecurityRestore) (client.RestoredSecurity, error) {
	return document[client.RestoredSecurity](c.Call(ctx, &client.Call{Op: client.OpRestoreSecurity, Security: &r}))
}

func (c *conn) StrongCall(ctx context.Context, keyspace string, call *client.StrongCall) (client.StrongReply, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.Node.StrongCall(ctx, keyspace, call)
}

func (c *conn) StrongInfo(ctx context.Context, keyspace string) (client.StrongInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.Node.StrongInfo(ctx, keyspace)
}

func (c *conn) CreateKeyspace(ctx context.Context, spec client.KeyspaceSpec) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.Node.CreateKeyspace(ctx, spec)
}

func (c *conn) StartEpoch(ctx context.Context, spec client.KeyspaceSpec, o client.EpochOptions) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.Node.StartEpoch(ctx, spec, o)
}

// document returns the document of a reply as a T.
func document[T any](r client.Reply, err error) (T, error) {
	doc, ok := r.Document.(T)
	if err == nil && !ok {
		err = fmt.Errorf("internal error: the node replied with %T instead of %T", r.Document, doc)
	}
	return doc, err
}
