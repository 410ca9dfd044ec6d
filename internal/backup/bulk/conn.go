// Package bulk reads and writes whole keyspaces through a [client.Caller]. Backup, restore,
// export, import and rollback are built on it.
//
// A [Target] is an open keyspace of either mode. A [Merger] is the source of a repair from a
// file: it joins the sorted file with a sorted listing, plans each key with package revert, and
// writes the differences with package repair. An interrupted operation can therefore be repeated.
package bulk

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// A Reporter informs the user while an operation runs. The zero value discards everything.
type Reporter struct {
	// Messages receives warnings and notes, one per line.
	Messages io.Writer
	// Progress receives a line that describes the progress of the current operation. An
	// empty line means that the operation has ended.
	Progress func(line string)
}

// ProgressInterval is the number of keys between two progress updates.
const ProgressInterval = 1000

// Notef writes one line to r.Messages.
func (r *Reporter) Notef(format string, args ...any) {
	if r.Messages != nil {
		fmt.Fprintf(r.Messages, format+"\n", args...)
	}
}

// ShowProgress passes line to r.Progress.
func (r *Reporter) ShowProgress(line string) {
	if r.Progress != nil {
		r.Progress(line)
	}
}

// A Conn is the node on which an operation runs. Its methods behave like those of
// [client.Client]. It is safe for concurrent use if its fields are.
type Conn struct {
	// Caller executes the calls. It must give each call a deadline, so that one keyspace
	// without a quorum cannot use up the time of the whole operation.
	client.Caller
	Reporter
	// RetryTimeout limits how long a write is retried while the node is overloaded. Zero
	// means no limit.
	RetryTimeout time.Duration

	skipsMu sync.Mutex // protects skips
	skips   repair.Skips
}

// Status describes the node.
func (c *Conn) Status(ctx context.Context) (client.Status, error) {
	return reply.Document[client.Status](c.Call(ctx, &client.Call{Op: client.OpStatus}))
}

// Members lists the members of the cluster.
func (c *Conn) Members(ctx context.Context) ([]client.Member, error) {
	return reply.Document[[]client.Member](c.Call(ctx, &client.Call{Op: client.OpMembers}))
}

// Keyspaces lists the keyspaces of which the node has a replica, sorted by name.
func (c *Conn) Keyspaces(ctx context.Context) ([]client.KeyspaceInfo, error) {
	return reply.Document[[]client.KeyspaceInfo](c.Call(ctx, &client.Call{Op: client.OpKeyspaces}))
}

// Settings returns the settings of an eventual keyspace.
func (c *Conn) Settings(ctx context.Context, keyspace string) (client.KeyspaceSettings, error) {
	return reply.Document[client.KeyspaceSettings](c.Call(ctx, &client.Call{Op: client.OpSettings, Keyspace: keyspace}))
}

// StrongInfo describes the Raft group of a strong keyspace.
func (c *Conn) StrongInfo(ctx context.Context, keyspace string) (client.StrongInfo, error) {
	return reply.Document[client.StrongInfo](c.Call(ctx, &client.Call{Op: client.OpStrongInfo, Keyspace: keyspace}))
}

// StrongCall implements [client.StrongCaller], except for client.CallEvents.
func (c *Conn) StrongCall(ctx context.Context, keyspace string, call *client.StrongCall) (client.StrongReply, error) {
	return reply.Document[client.StrongReply](c.Call(ctx, &client.Call{Op: client.OpStrong, Keyspace: keyspace, Strong: call}))
}

// Strong returns a handle for a strong keyspace. The handle is never closed, so it must not
// be used to open a lease session.
func (c *Conn) Strong(name string) client.Strong {
	return client.NewStrong(c, client.NewKeyspace(c, name))
}
