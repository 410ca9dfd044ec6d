package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

const (
	// copyGrace is how long RestoreRemoved waits for a node to start saving a copy, and
	// maxSaveTime how long it waits for the node to finish.
	copyGrace        = 3 * time.Second
	maxSaveTime      = 10 * time.Minute
	copyPollInterval = 200 * time.Millisecond
)

// RemovedOptions configure [RestoreRemoved].
type RemovedOptions struct {
	RestoreOptions // Keyspaces is ignored
	// Generation, if not nil, selects one of several removed keyspaces that had the name. Default: the
	// one that was removed last.
	Generation *uint64
	// AllowStale accepts a copy that lacks writes which the keyspace had when it was removed.
	AllowStale bool
}

// RestoreRemoved restores a removed keyspace from the most recent copy that a node has kept of it.
func RestoreRemoved(ctx context.Context, c *bulk.Conn, name string, o RemovedOptions) (*Report, error) {
	o.Keyspaces = []string{name}
	if err := o.validate(); err != nil {
		return nil, err
	}
	removed, err := findRemoved(ctx, c, name, o.Generation)
	if err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	err = &usererr.Error{Cause: client.ErrUnavailable, Text: fmt.Sprintf("restore: no node that answers has a copy of the removed keyspace %s; start the nodes that replicated it. "+
		"A node keeps no copy if it runs version 0.4 or earlier, or is short of disk space", name)}
	for _, source := range removed.Copies {
		if source.Writes < removed.Writes && !o.AllowStale {
			return nil, &usererr.Error{Cause: client.ErrUnavailable, Text: fmt.Sprintf("restore: the best available copy of %s, at %s, lacks at least %s; start %s, or accept the loss with %s",
				name, source.Node, display.Plural(int(removed.Writes-source.Writes), "write"), removed.Node, o.Names.AllowStale)}
		}
		in := bulk.Input{Path: "the copy at " + source.Node, Reader: &copyReader{read: func(offset int64) ([]byte, error) {
			c.ShowProgress(fmt.Sprintf("%s: read %s of %s", name, display.Size(offset), display.Size(source.Bytes)))
			position := fmt.Sprintf("%s/%d/%d", removed.Mode, removed.Generation, offset)
			return reply.Document[[]byte](c.Call(ctx, &client.Call{Op: client.OpReadRemoved, Keyspace: name, Key: position, Member: source.Node}))
		}}}
		var r *Restore
		r, err = OpenRestore(in, o.RestoreOptions)
		if c.ShowProgress(""); err == nil {
			defer r.Close()
			return r.runRemoved(ctx, c, removed)
		}
		if ctx.Err() != nil || errors.Is(err, client.ErrDenied) {
			break
		}
		c.Notef("warning: %s", display.Printable(err.Error()))
	}
	return nil, err
}

// runRemoved is like Run for a copy, which lacks the configuration that the keyspace had when it was removed.
func (r *Restore) runRemoved(ctx context.Context, c *bulk.Conn, removed *client.RemovedKeyspace) (*Report, error) {
	k := &r.parts[0].Keyspace
	description := describe.OfRemoved(removed)
	description.Quota, description.Consul = k.Quota, k.Consul
	k.Description = description
	return r.Run(ctx, c)
}

// findRemoved returns the selected removal, once the nodes have saved their copies.
func findRemoved(ctx context.Context, c *bulk.Conn, name string, generation *uint64) (*client.RemovedKeyspace, error) {
	for start := time.Now(); ; {
		all, err := reply.Document[[]client.RemovedKeyspace](c.Call(ctx, &client.Call{Op: client.OpRemovedKeyspaces, Keyspace: name}))
		if reply.IsUnknownOperation(err) {
			return nil, fmt.Errorf("%w: the node runs version 0.4 or earlier, which cannot restore a removed keyspace", client.ErrNotUpgraded)
		} else if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(all, func(r client.RemovedKeyspace) bool { return generation == nil || r.Generation == *generation })
		if i < 0 {
			return nil, &usererr.Error{Cause: client.ErrNotFound, Text: fmt.Sprintf("no removal of keyspace %s can be undone: it was not removed, its history period has ended or was 0, "+
				"it was erased, or a node of version 0.4 or earlier removed it", name)}
		}
		r := &all[i]
		saving := slices.ContainsFunc(r.Copies, func(c client.RemovedCopy) bool { return c.Saving })
		current := len(r.Copies) > 0 && r.Copies[0].Writes >= r.Writes
		if waited := time.Since(start); waited > maxSaveTime || !saving && (current || waited > copyGrace) {
			r.Copies = slices.DeleteFunc(r.Copies, func(c client.RemovedCopy) bool { return c.Saving })
			return r, nil
		}
		c.ShowProgress(name + ": waiting for the nodes to save their copies")
		if err := wait.Sleep(ctx, copyPollInterval); err != nil {
			return nil, err
		}
	}
}

// A copyReader reads consecutive chunks, until one is empty.
type copyReader struct {
	read   func(offset int64) ([]byte, error)
	offset int64
	chunk  []byte
}

func (r *copyReader) Read(b []byte) (n int, err error) {
	if len(r.chunk) == 0 {
		if r.chunk, err = r.read(r.offset); err != nil {
			return 0, err
		}
		if len(r.chunk) == 0 {
			return 0, io.EOF
		}
	}
	n = copy(b, r.chunk)
	r.chunk, r.offset = r.chunk[n:], r.offset+int64(n)
	return n, nil
}
