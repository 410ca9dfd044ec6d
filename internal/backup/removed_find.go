package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

const (
	// CopyGrace is how long a node may take to start saving a removed keyspace.
	CopyGrace = 3 * time.Second
	// maxSaveTime is how long RestoreRemoved waits for the node to finish.
	maxSaveTime      = 10 * time.Minute
	copyPollInterval = 200 * time.Millisecond
	// maxNamedRemovals is how many other removals of the name a restore mentions.
	maxNamedRemovals = 3
)

// find selects the removal, and lists its files once the nodes have saved them.
func (r *removedRestore) find(ctx context.Context, name string) error {
	for start := time.Now(); ; {
		all, err := reply.Document[[]client.RemovedKeyspace](r.conn.Call(ctx, &client.Call{Op: client.OpRemovedKeyspaces, Keyspace: name}))
		if reply.IsUnknownOperation(err) {
			return fmt.Errorf("%w: the node runs version 0.4 or earlier, which cannot restore a removed keyspace", client.ErrNotUpgraded)
		} else if err != nil {
			return err
		}
		if r.removed, err = r.choose(ctx, name, all); err != nil {
			return err
		}
		if err := r.inspect(ctx); err != nil {
			return err
		}
		copies := r.removed.Copies
		saving := slices.ContainsFunc(copies, isSaving) || slices.ContainsFunc(r.kept.Files, func(f original.File) bool { return f.Saving })
		complete := len(copies) > 0 && copies[0].Writes >= r.removed.Writes && len(r.kept.Pending) == 0
		waited := time.Since(start)
		if waited > maxSaveTime || !saving && (complete || waited > CopyGrace) {
			r.noteOthers(all)
			return nil
		}
		r.conn.ShowProgress(name + ": waiting for the nodes to save their copies")
		if err := wait.Sleep(ctx, copyPollInterval); err != nil {
			return err
		}
	}
}

func isSaving(c client.RemovedCopy) bool { return c.Saving }

// choose returns the newest of the removals that the options select. If a strong keyspace has the name, it
// prefers a strong one, because the last removal may be that of a stub; see absorbStub.
func (r *removedRestore) choose(ctx context.Context, name string, all []client.RemovedKeyspace) (*client.RemovedKeyspace, error) {
	o := &r.opts
	selected := slices.DeleteFunc(slices.Clone(all), func(k client.RemovedKeyspace) bool {
		return o.Generation != nil && k.Generation != *o.Generation || o.Mode != "" && k.Mode != o.Mode
	})
	switch {
	case len(all) == 0:
		return nil, &usererr.Error{Cause: client.ErrNotFound, Text: fmt.Sprintf("no removal of keyspace %s can be undone: it was not removed, its history period has ended or was 0, "+
			"it was erased, or a node of version 0.4 or earlier removed it", name)}
	case len(selected) == 0:
		return nil, &usererr.Error{Cause: client.ErrNotFound, Text: fmt.Sprintf("no removal of keyspace %s that can be undone has that mode and generation", name)}
	}
	strong := slices.IndexFunc(selected, func(k client.RemovedKeyspace) bool { return k.Mode == client.ModeStrong })
	if strong <= 0 {
		return &selected[0], nil
	}
	t, err := r.conn.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	if t.Strong != nil {
		return &selected[strong], nil
	}
	return &selected[0], nil
}

// inspect sets r.kept. A node of version 0.5 knows only the copies.
func (r *removedRestore) inspect(ctx context.Context) error {
	r.kept = original.Inventory{}
	call := &client.Call{Op: client.OpInspectRemoved, Keyspace: r.removed.Name, Key: r.targetPath()}
	text, err := reply.Document[[]byte](r.conn.Call(ctx, call))
	if reply.IsUnknownOperation(err) {
		return nil
	} else if err != nil {
		return err
	}
	return json.Unmarshal(text, &r.kept)
}

// noteOthers names the removals that the user may have meant instead, or that may have the late writes.
func (r *removedRestore) noteOthers(all []client.RemovedKeyspace) {
	if !r.opts.LateWrites && (r.opts.Generation != nil || r.opts.Mode != "") {
		return
	}
	all = slices.DeleteFunc(all, func(k client.RemovedKeyspace) bool {
		return k.Mode == r.removed.Mode && k.Generation == r.removed.Generation || r.opts.LateWrites && k.Mode != client.ModeEventual
	})
	for _, other := range all[:min(len(all), maxNamedRemovals)] {
		if r.opts.LateWrites {
			r.conn.Notef("%s: a node's late writes belong to the first removal that it has missed. This name was also removed at %s; if that keyspace was restored too, %s adds its late writes",
				other.Name, display.Timestamp(other.At), restoreCommand(&other, " --late-writes"))
			continue
		}
		r.conn.Notef("%s: this restores the keyspace that was removed at %s. Another one with this name was removed at %s; %s restores that",
			other.Name, display.Timestamp(r.removed.At), display.Timestamp(other.At), restoreCommand(&other, ""))
	}
}

// input returns a file that a node keeps.
func (r *removedRestore) input(ctx context.Context, f original.File) bulk.Input {
	var read int64
	call := func(ctx context.Context, c *client.Call) (client.Reply, error) {
		r.conn.ShowProgress(fmt.Sprintf("%s: read %s of %s", r.removed.Name, display.Size(read), display.Size(f.Bytes)))
		c.Member = f.Node
		result, err := r.conn.Call(ctx, c)
		chunk, _ := result.Document.([]byte)
		read += int64(len(chunk))
		return result, err
	}
	return bulk.Input{Path: "the copy at " + f.Node, Reader: ReadKept(ctx, call, r.removed, f.Name)}
}

// ReadKept returns the contents of a file of a removed keyspace. call must reach the node that keeps it.
func ReadKept(ctx context.Context, call func(context.Context, *client.Call) (client.Reply, error), k *client.RemovedKeyspace, name original.Name) io.Reader {
	path := pathOf(k)
	if name != original.Copy {
		path += "/" + string(name)
	}
	return &chunkReader{read: func(offset int64) ([]byte, error) {
		return reply.Document[[]byte](call(ctx, &client.Call{Op: client.OpReadRemoved, Keyspace: k.Name, Key: fmt.Sprintf("%s/%d", path, offset)}))
	}}
}

// A chunkReader reads consecutive chunks, until one is empty.
type chunkReader struct {
	read   func(offset int64) ([]byte, error)
	offset int64
	chunk  []byte
}

func (r *chunkReader) Read(b []byte) (n int, err error) {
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
