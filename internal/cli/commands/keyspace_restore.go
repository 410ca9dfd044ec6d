package commands

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

func (a *app) keyspaceRestoreCommand() *cobra.Command {
	o := backup.RemovedOptions{RestoreOptions: backup.RestoreOptions{Names: backupFlagNames}}
	o.Names.WinsChoices = "--wins missing to keep them, --wins backup to overwrite them with the removed keys, or --as NAME"
	o.Names.Resume = "'meshkv keyspace restore --wins backup'"
	var generation uint64
	var yes bool
	cmd := &cobra.Command{
		Use:   "restore KS",
		Short: "Undo the removal of a keyspace, within its history period",
		Long: "Undo 'keyspace rm'. This works within the keyspace's history period; 'keyspace ls --removed' lists the candidates. It restores\n" +
			"keys of every type, expiry times, settings and pools, but no locks, lease sessions, ephemeral keys or history. The revisions and\n" +
			"fencing tokens of a strong keyspace continue above all earlier ones. This requires admin, read and write permission,\n" +
			"and in a secured cluster must be sent to a server.\n\n" +
			"If clients have written to the name since the removal, or an earlier restore was interrupted, --wins or --as is required.",
		Example: "  meshkv keyspace restore config\n  meshkv keyspace restore config --wins missing\n  meshkv keyspace restore config --as config-old",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := keypath.CheckKeyspace(args[0]); err != nil {
				return err
			}
			if cmd.Flags().Changed("generation") {
				o.Generation = &generation
			}
			if o.Wins == backup.WinsBackup {
				target := cmp.Or(o.As, args[0])
				warning := "With --wins backup, the removed keys overwrite those that were written to " + target + " since."
				if err := a.confirmOnTerminal(cmd.Context(), yes || o.DryRun, warning, target); err != nil {
					return err
				}
			}
			conn, closer, err := a.transferClient().Connect(cmd.Context())
			if err != nil {
				return fmt.Errorf("restore: %w", err)
			}
			defer closer.Close()
			r, err := backup.RestoreRemoved(cmd.Context(), conn, strings.TrimSuffix(args[0], client.EventualSuffix), o)
			if err != nil {
				return err
			}
			return a.printReport(a.stdout, r)
		},
	}
	cmd.Flags().StringVar(&o.Wins, "wins", "", "what to do if the name has keys again: missing (keep them, and add the others) or backup (overwrite them)")
	cmd.Flags().StringVar(&o.As, "as", "", "restore the keyspace under this name")
	cmd.Flags().Uint64Var(&generation, "generation", 0, "which of the removed keyspaces with this name to restore (default: the last)")
	cmd.Flags().BoolVar(&o.AllowStale, "allow-stale", false, "accept a copy that lacks the last writes, if no better one is reachable")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, dryRunUsage)
	yesFlag(cmd, &yes)
	disableEnv(cmd, "wins", "as", "generation", "allow-stale")
	return a.bulkClientFlags(cmd)
}

// noteRestorable tells the user how to undo the removal of a keyspace, which began at the given time.
func (a *app) noteRestorable(ctx context.Context, name string, began time.Time) {
	name = strings.TrimSuffix(name, client.EventualSuffix)
	_ = a.withNode(ctx, func(ctx context.Context, c remote.Node) error { // the removal has succeeded in any case
		all, err := reply.Document[[]client.RemovedKeyspace](c.Call(ctx, &client.Call{Op: client.OpRemovedKeyspaces, Keyspace: name}))
		switch {
		case len(all) > 0 && !all[0].At.Before(began):
			fmt.Fprintf(a.stderr, "meshkv: 'meshkv keyspace restore %s' can undo this until %s\n", name, display.Timestamp(all[0].Until))
		case !reply.IsUnknownOperation(err): // the history is off, or the node cannot tell
			fmt.Fprintf(a.stderr, "meshkv: 'meshkv keyspace restore %s' can undo this within the keyspace's history period, unless that was 0\n", name)
		}
		return nil
	})
}

// listRemoved implements "keyspace ls --removed".
func (a *app) listRemoved(ctx context.Context, c remote.Node) error {
	all, err := reply.Document[[]client.RemovedKeyspace](c.Call(ctx, &client.Call{Op: client.OpRemovedKeyspaces}))
	if err != nil {
		return fmt.Errorf("keyspace ls: %w", err)
	}
	switch a.output {
	case formatJSON:
		return a.printJSON(map[string]any{"removed": append([]client.RemovedKeyspace{}, all...)})
	case formatRaw:
		for _, r := range all {
			fmt.Fprintln(a.stdout, r.Name)
		}
		return nil
	}
	t := display.NewTable(a.stdout, "NAME", "MODE", "GENERATION", "REMOVED", "RESTORABLE UNTIL", "COPIES")
	for _, r := range all {
		var nodes []string
		for _, c := range r.Copies {
			nodes = append(nodes, c.Node)
		}
		until := display.Timestamp(r.Until)
		if len(nodes) == 0 {
			until = "no running node has a copy"
		}
		t.Row(r.Name, string(r.Mode), display.Int(r.Generation), display.Timestamp(r.At), until, strings.Join(nodes, ", "))
	}
	return t.Flush()
}
