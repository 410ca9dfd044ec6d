package commands

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

func (a *app) keyspaceRestoreCommand() *cobra.Command {
	o := backup.RemovedOptions{RestoreOptions: backup.RestoreOptions{Names: backupFlagNames}}
	o.Names.WinsChoices = "--wins missing to keep them, --wins backup to overwrite them with the removed keys, or --as NAME"
	o.Names.Resume = "the same command and --wins missing"
	var generation uint64
	var yes bool
	cmd := &cobra.Command{
		Use:   "restore KS",
		Short: "Undo the removal of a keyspace, within its history period",
		Long: "Undo 'keyspace rm'. This works within the keyspace's history period; 'keyspace ls --removed' lists the candidates. It restores\n" +
			"the mode, settings, pools, and keys of every type with their expiry times, but no locks, lease sessions or ephemeral keys.\n" +
			"Of concurrent writes to a value, it restores only the winner.\n" +
			"The history from before the removal returns too, so earlier changes can still be undone.\n" +
			"The revisions and fencing tokens of a strong keyspace continue above all earlier ones. This requires admin, read and write permission,\n" +
			"and in a secured cluster must be sent to a server.\n\n" +
			"If clients have written to the name since the removal, or an earlier restore was interrupted, --wins or --as is required.\n" +
			"A recreated keyspace keeps the settings that it has been given, except with --wins backup. A Redis lock that a plain SET has\n" +
			"renewed looks like data, and returns until it expires.",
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
	cmd.Flags().StringVar((*string)(&o.Mode), "mode", "", "restore the removed keyspace of this mode: eventual or strong")
	cmd.Flags().BoolVar(&o.NXKeys, "nx-keys", false, "also restore the keys that Redis's SET NX wrote with a TTL, which may be locks")
	cmd.Flags().BoolVar(&o.LateWrites, "late-writes", false, "only complete an earlier restore with the writes of nodes that were unreachable")
	cmd.Flags().BoolVar(&o.AllowStale, "allow-stale", false, "accept a copy that lacks the last writes, if no better one is reachable; with --late-writes, accept the absence of a node whose writes are already restored")
	cmd.Flags().Uint64Var(&o.Floor, "floor", 0, floorUsage)
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, dryRunUsage)
	yesFlag(cmd, &yes)
	disableEnv(cmd, "wins", "as", "generation", "mode", "nx-keys", "late-writes", "allow-stale", "floor")
	return a.bulkClientFlags(cmd)
}

// maxCopyWait is how long "keyspace rm" waits for a node to finish its copy.
const maxCopyWait = 5 * time.Second

// noteRestorable tells the user whether the removal of a keyspace, which began at the given time, can be undone.
func (a *app) noteRestorable(ctx context.Context, name string, began time.Time) {
	name = strings.TrimSuffix(name, client.EventualSuffix)
	_ = a.withNode(ctx, func(ctx context.Context, c remote.Node) error { // the removal has succeeded in any case
		for start := time.Now(); ; {
			all, err := reply.Document[[]client.RemovedKeyspace](c.Call(ctx, &client.Call{Op: client.OpRemovedKeyspaces, Keyspace: name}))
			if reply.IsUnknownOperation(err) {
				return nil
			}
			if len(all) == 0 || all[0].At.Before(began) { // the history is off, the node cannot tell, or its clock is behind
				fmt.Fprintf(a.stderr, "meshkv: if 'meshkv keyspace ls --removed' lists a copy of %s, 'meshkv keyspace restore %[1]s' can bring it back\n", name)
				return nil
			}
			if note := restorableNote(&all[0], time.Since(start)); note != "" {
				fmt.Fprintln(a.stderr, "meshkv:", note)
				return nil
			}
			_ = wait.Sleep(ctx, 50*time.Millisecond) // if ctx has ended, the next call fails
		}
	})
}

// restorableNote says whether r can be restored, or returns "" if it is too early to tell.
func restorableNote(r *client.RemovedKeyspace, waited time.Duration) string {
	saving := slices.ContainsFunc(r.Copies, func(c client.RemovedCopy) bool { return c.Saving })
	switch {
	case slices.ContainsFunc(r.Copies, func(c client.RemovedCopy) bool { return !c.Saving && c.Writes >= r.Writes }):
		return fmt.Sprintf("'meshkv keyspace restore %s' can undo this until %s", r.Name, display.Timestamp(r.Until))
	case waited < backup.CopyGrace, saving && waited < maxCopyWait:
		return ""
	case saving:
		return fmt.Sprintf("the nodes are still saving %s; 'meshkv keyspace ls --removed' shows whether they have kept a copy", r.Name)
	}
	return fmt.Sprintf("warning: no node that answers has kept a current copy of %s, so this may be irreversible; a node keeps none if it is short of disk space", r.Name)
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
