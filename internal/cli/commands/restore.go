package commands

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/listflag"
)

func (a *app) restoreCommand() *cobra.Command {
	o := backup.RestoreOptions{Names: backupFlagNames}
	cmd := &cobra.Command{
		Use:   "restore FILE|-",
		Short: "Restore a file written by 'meshkv backup'",
		Long: "Restore a backup into a new or an existing cluster. The whole file is verified before anything is changed. If FILE is -, stdin is read.\n\n" +
			"Each strong keyspace starts a new epoch: its revisions, fencing tokens and lease IDs continue above all earlier ones, and\n" +
			"watches get 'compacted'. Revocations and permissions are restored too, unless the cluster has newer ones.\n\n" +
			"If a keyspace already has keys, --wins is required:\n" +
			"  backup   overwrite the keys that are in the backup; keep the others, unless --exact deletes them\n" +
			"  missing  only add keys that do not exist\n" +
			"  present  skip the keyspace\n" +
			"It skips and lists the keys that may be held locks, and never removes a push of 'meshkv files'.\n" +
			"To resume an interrupted restore, repeat it. If it had no --wins, add --wins backup, or --wins missing if clients have written since.",
		Example: "  meshkv restore /var/backups/meshkv.backup\n  meshkv restore meshkv.backup --keyspaces config --wins backup --dry-run",
		Args:    exactArgs("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := keypath.CheckKeyspaces(o.Keyspaces); err != nil {
				return err
			}
			if cmd.Flags().Changed("keyspaces") && len(o.Keyspaces) == 0 && o.Wins == "backup" { // possibly an unset shell variable
				a.note("warning: --keyspaces is empty, which selects all keyspaces in the file")
			}
			restore, err := backup.OpenRestore(a.input(args[0]), o)
			if err != nil {
				return err
			}
			defer restore.Close()
			var c *bulk.Conn
			if !restore.Empty() {
				conn, closer, err := a.transferClient().Connect(cmd.Context())
				if err != nil {
					return fmt.Errorf("restore: %w", err)
				}
				defer closer.Close()
				c = conn
			}
			r, err := restore.Run(cmd.Context(), c)
			if err != nil {
				return err
			}
			return a.printReport(a.stdout, r)
		},
	}
	listflag.Define(cmd.Flags(), &o.Keyspaces, "keyspaces", nil, "comma-separated keyspaces to restore (default: all in the file)")
	cmd.Flags().StringVar(&o.Wins, "wins", "", "what to do if a keyspace already has keys: backup (overwrite them), missing (only add missing keys) or present (skip the keyspace)")
	cmd.Flags().BoolVar(&o.Exact, "exact", false, "with --wins backup: also delete keys that are not in the backup")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, dryRunUsage)
	cmd.Flags().StringVar(&o.As, "as", "", "restore the keyspace under this name; requires --keyspaces with exactly one keyspace")
	cmd.Flags().Uint64Var(&o.Floor, "floor", 0, floorUsage)
	cmd.Flags().BoolVar(&o.NoEpoch, "no-epoch", false, "do not raise the revision counter of strong keyspaces; a new cluster will then reuse old revisions and fencing tokens")
	cmd.Flags().BoolVar(&o.NoSecurity, "no-security", false, "do not restore revocations and permissions (implied by --keyspaces)")
	disableEnv(cmd, "keyspaces", "as", "floor", "no-epoch", "no-security")
	return a.bulkClientFlags(cmd)
}
