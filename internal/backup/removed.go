package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// RemovedOptions configure [RestoreRemoved].
type RemovedOptions struct {
	RestoreOptions // Keyspaces is ignored
	// Generation, if not nil, and Mode, if not empty, select one of several removed keyspaces that had
	// the name. Default: the one that was removed last.
	Generation *uint64
	Mode       client.Mode
	// AllowStale accepts a copy that lacks writes which the keyspace had when it was removed, and with
	// LateWrites, the absence of a replica that an earlier restore has merged.
	AllowStale bool
	// NXKeys also restores the keys that SET NX has written with a TTL, which may be locks.
	NXKeys bool
	// LateWrites only completes an earlier restore with the writes of nodes that were unreachable.
	LateWrites bool
}

// A removedRestore is the state of one [RestoreRemoved].
type removedRestore struct {
	conn      *bulk.Conn
	opts      RemovedOptions
	removed   *client.RemovedKeyspace
	kept      original.Inventory
	moveStart time.Time   // when takeName began to take the name from a stub; zero if it has not
	replicas  *replicaSet // nil unless substituteBaseline has opened it

	// These fields are set by openCopy.
	copy   *Restore
	part   *Part  // the only one of copy
	writes uint64 // of copy
}

// RestoreRemoved restores a removed keyspace from the files that the nodes have kept of it.
func RestoreRemoved(ctx context.Context, c *bulk.Conn, name string, o RemovedOptions) (*Report, error) {
	o.Keyspaces = []string{name}
	if err := o.validate(); err != nil {
		return nil, err
	}
	r := &removedRestore{conn: c, opts: o}
	if err := r.find(ctx, name); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if err := r.openCopy(ctx); err != nil {
		return nil, err
	}
	defer r.copy.Close()
	if err := r.run(ctx); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	r.copy.report.SkippedKeys = c.TakeSkips()
	return r.copy.report, nil
}

func (o *RemovedOptions) validate() error {
	switch {
	case o.Mode != "" && o.Mode != client.ModeEventual && o.Mode != client.ModeStrong:
		return usererr.Usagef("--mode %q: use eventual or strong", display.Printable(string(o.Mode)))
	case o.LateWrites && o.Wins != "":
		return usererr.Usagef("late writes never replace a key that has changed since the restore; omit %s", o.Names.Wins)
	}
	return o.RestoreOptions.validate()
}

// openCopy fetches and verifies the best copy that it can read.
func (r *removedRestore) openCopy(ctx context.Context) error {
	removed := r.removed
	var err error = &usererr.Error{Cause: client.ErrUnavailable, Text: fmt.Sprintf("restore: no node that answers has a copy of the removed keyspace %s; start the nodes that replicated it. "+
		"A node keeps no copy if it runs version 0.4 or earlier, or is short of disk space", removed.Name)}
	for _, source := range slices.DeleteFunc(slices.Clone(removed.Copies), isSaving) {
		if source.Writes < removed.Writes && !r.opts.AllowStale {
			better := removed.Node
			if removed.Mode == client.ModeStrong {
				better = "the other servers that were its voters"
			}
			return &usererr.Error{Cause: client.ErrUnavailable, Text: fmt.Sprintf("restore: the best available copy of %s, at %s, lacks at least %s; start %s, or accept the loss with %s",
				removed.Name, source.Node, display.Plural(int(removed.Writes-source.Writes), "write"), better, r.opts.Names.AllowStale)}
		}
		r.copy, err = OpenRestore(r.input(ctx, original.File{Node: source.Node, Bytes: source.Bytes}), r.opts.RestoreOptions)
		r.conn.ShowProgress("")
		if err == nil {
			r.part, r.writes, r.copy.opts.removedAt = r.copy.parts[0], source.Writes, removed.At
			if removed.Writes > 0 && r.writes >= removed.Writes {
				// From the time of a backup, the server estimates how many revisions and fencing tokens were
				// issued later. A copy with all writes that the removal knew of needs no estimate, so its time may be wrong.
				r.copy.file.Head.At = time.Time{}
			}
			// The copy lacks the configuration that only the record of the removal has.
			saved, description := &r.part.Keyspace, describe.OfRemoved(removed)
			description.Quota, description.Consul = saved.Quota, saved.Consul
			saved.Description = description
			return nil
		}
		if ctx.Err() != nil || errors.Is(err, client.ErrDenied) {
			break
		}
		r.conn.Notef("warning: %s", display.Printable(err.Error()))
	}
	return err
}

// name returns the name under which the keyspace is restored.
func (r *removedRestore) name() string { return r.part.Keyspace.Name }

func (r *removedRestore) run(ctx context.Context) error {
	report := r.copy.report
	if r.opts.LateWrites {
		report.add(KeyspaceReport{Name: r.name(), Mode: r.part.Keyspace.Mode, State: StateOccupied})
		return r.addLateChanges(ctx, &report.Keyspaces[0])
	}
	if err := r.substituteBaseline(ctx); err != nil {
		return err
	}
	if r.replicas != nil {
		defer r.replicas.close()
	}
	if err := r.restoreCopy(ctx); err != nil {
		return err
	}
	k := &report.Keyspaces[0]
	if k.State == StateOccupied && r.opts.Wins == WinsPresent {
		return nil
	}
	finish := r.record(ctx)
	defer finish()
	if r.removed.Mode == client.ModeEventual {
		return r.addLateChanges(ctx, k)
	}
	err := r.addNXKeys(ctx, k)
	report.Keys = k.Keys
	return err
}

// record tells erasures and undos that the writes until finish belong to the restore.
func (r *removedRestore) record(ctx context.Context) (finish func()) {
	switch {
	case r.opts.DryRun:
		return func() {}
	case r.opts.As != "":
		return recordCopy(ctx, r.conn, r.removed.Name, r.opts.As)
	}
	return func() { r.linkHistory(ctx) }
}

// linkHistory makes the history from before the removal readable again, and tells an undo when the restore
// has ended. A failure is no reason to stop.
func (r *removedRestore) linkHistory(ctx context.Context) {
	_, err := r.conn.Call(ctx, &client.Call{Op: client.OpRecordCopy, Keyspace: r.name(), Key: pathOf(r.removed)})
	if err != nil && !reply.IsUnknownOperation(err) { // version 0.5 keeps no such history
		r.conn.Notef("warning: the history of %s from before its removal stays unreadable: %s", r.name(), display.Printable(err.Error()))
	}
}

// pathOf returns the MODE/GENERATION by which calls select a removal.
func pathOf(r *client.RemovedKeyspace) string { return fmt.Sprintf("%s/%d", r.Mode, r.Generation) }

// targetPath returns the MODE/GENERATION/TARGET by which calls select this restore.
func (r *removedRestore) targetPath() string {
	return pathOf(r.removed) + "/" + cmp.Or(r.opts.As, r.removed.Name)
}

// command returns the command that restores the same removal, with further flags.
func (r *removedRestore) command(flags string) string {
	if r.opts.As != "" {
		flags = " --as " + r.opts.As + flags
	}
	return restoreCommand(r.removed, flags)
}

// restoreCommand returns the quoted command that restores a removal, whichever is the last by then.
func restoreCommand(r *client.RemovedKeyspace, flags string) string {
	return fmt.Sprintf("'meshkv keyspace restore %s --mode %s --generation %d%s'", r.Name, r.Mode, r.Generation, flags)
}

// addCounts adds what m has done to k.
func (k *KeyspaceReport) addCounts(m *bulk.Merger) {
	k.Put += m.Put
	k.Deleted += m.Deleted
}
