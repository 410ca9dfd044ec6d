package transfer

import (
	"context"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// RollbackOptions configure [Client.Rollback].
type RollbackOptions struct {
	// DryRun only counts the changes. The keyspace need not be frozen.
	DryRun bool
}

// Rollback makes a frozen eventual keyspace equal to an export of it: it puts the keys
// that differ, and deletes those that are not in the export.
func (t *Client) Rollback(ctx context.Context, keyspace string, in bulk.Input, o RollbackOptions) (res Result, err error) {
	err = t.withSection(ctx, keyspace, in, &ImportOptions{}, func(c *bulk.Target, f *section) error {
		m := bulk.Merger{Target: c, DryRun: o.DryRun, Exact: true, Override: true}
		if err := rollback(ctx, &m, f); err != nil {
			return fmt.Errorf("rollback: %w", err)
		}
		res = resultOf(&m)
		return nil
	})
	return res, err
}

// rollback checks the preconditions and runs the merger m. It then compares the
// keyspace with the export again, to verify that no other writes have arrived in the
// meantime.
func rollback(ctx context.Context, m *bulk.Merger, f *section) error {
	name := m.Name()
	switch {
	case f.header.Format == "":
		return usererr.Usagef("the file has no export header; a rollback requires one, because it deletes all keys that are not in the file")
	case f.header.Keyspace != name:
		return usererr.Usagef("the file is an export of keyspace %s, not of %s; use 'meshkv import' to load it into another keyspace", display.Printable(f.header.Keyspace), name)
	case m.Strong != nil:
		return fmt.Errorf("%w: %s is strong, and cannot be rolled back to a file; use --to with a time, or 'meshkv import', which restores the keys in the file", client.ErrNeedsEventual, name)
	case m.Absent:
		return usererr.Advised(fmt.Errorf("keyspace %s: %w; 'meshkv import' creates it", name, client.ErrNotFound))
	case !m.Settings.Frozen && !m.DryRun:
		return fmt.Errorf("%w: %s is not frozen; run 'meshkv keyspace freeze %s' first, so that no writes interfere with the rollback", client.ErrConflict, name, name)
	}
	if err := requireInitialSync(ctx, m.Target, name); err != nil {
		return err
	}
	route, err := f.route(ctx, m.Target, m.DryRun)
	if err != nil {
		return err
	}
	if err := route.Run(ctx, m, m.Keys(ctx, 0)); err != nil || m.DryRun {
		return err
	}
	again := bulk.Merger{Target: m.Target, Exact: true, DryRun: true, Quiet: true}
	if err := route.Run(ctx, &again, m.Keys(ctx, 0)); err != nil {
		return err
	}
	if n := again.Put + again.Deleted; n > 0 {
		return fmt.Errorf("%w: %s keys differ again after the rollback, because delayed writes from before the freeze have arrived; run it again after 'meshkv wait --synced %s'", client.ErrConflict, display.Thousands(n), name)
	}
	return nil
}

// requireInitialSync fails if the node is still copying the keyspace from its peers, because a
// rollback would not delete the keys that the node has not received yet.
func requireInitialSync(ctx context.Context, c *bulk.Target, name string) error {
	st, err := c.Conn.Status(ctx)
	if err == nil && slices.ContainsFunc(st.Keyspaces, func(k client.KeyspaceStatus) bool { return k.Name == name && k.Joining }) {
		err = &usererr.Error{Text: "the node has not finished its initial sync of keyspace " + name, Cause: client.ErrJoining}
	}
	return err
}

// requireReady fails unless the node is ready. The history of a node that is not ready may lack
// changes.
func requireReady(ctx context.Context, c *bulk.Target) error {
	st, err := c.Conn.Status(ctx)
	if err == nil && !st.Ready {
		err = &usererr.Error{Text: "the node is not ready: " + problem.WhyNotReady(st.NotReady), Cause: client.ErrJoining}
	}
	return err
}
