// Package transfer moves the keys of a keyspace between a cluster and text files. It
// implements the meshkv commands export, import, undo, keyspace rollback and diff.
//
// Unlike a backup (package backup), an export is JSON lines that can be edited. An import
// also reads etcd snapshots and the formats of package kvfile, by converting them to export
// lines. Operations that write to a cluster validate their whole input first. Error
// messages name options by their CLI flags.
package transfer

import (
	"context"
	"io"

	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// A Client transfers data to and from one cluster. It is safe for concurrent use if its
// Reporter is.
type Client struct {
	// Dialer connects to the cluster. Its Timeout limits each request, and how long
	// writes are retried while the node is overloaded.
	Dialer *remote.Dialer
	bulk.Reporter
}

// Connect opens a connection for bulk operations. The caller must close it with the
// returned Closer.
func (t *Client) Connect(ctx context.Context) (*bulk.Conn, io.Closer, error) {
	node, err := t.Dialer.Connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	return &bulk.Conn{Caller: node, Reporter: t.Reporter, RetryTimeout: t.Dialer.Timeout}, node, nil
}

// withTarget connects to the node and calls fn with the named keyspace, which may be
// strong or eventual.
func (t *Client) withTarget(ctx context.Context, name string, fn func(c *bulk.Target) error) error {
	return t.withPrefix(ctx, name, "", fn)
}

// withPrefix is like withTarget for the keys with the given prefix.
func (t *Client) withPrefix(ctx context.Context, name, prefix string, fn func(c *bulk.Target) error) error {
	conn, closer, err := t.Connect(ctx)
	if err != nil {
		return err
	}
	defer closer.Close()
	c, err := conn.OpenPrefix(ctx, name, prefix)
	if err != nil {
		return err
	}
	return fn(c)
}
