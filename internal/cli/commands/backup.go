package commands

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/listflag"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/node"
)

// backupFlagNames makes the messages of backup and restore name the flags.
var backupFlagNames = backup.OptionNames{
	Keyspaces:   "--keyspaces",
	AllowStale:  "--allow-stale",
	As:          "--as",
	Wins:        "--wins",
	Exact:       "--exact",
	Floor:       "--floor",
	NoEpoch:     "--no-epoch",
	NoSecurity:  "--no-security",
	WinsBackup:  "--wins backup",
	WinsChoices: "--wins backup, missing or present",
	Resume:      "'meshkv restore --wins backup', or with --wins missing if clients have written since",
}

func (a *app) backupCommand() *cobra.Command {
	o := backup.SaveOptions{Version: node.Version(), KeyspacesOf: a.keyspacesOf, Names: backupFlagNames}
	cmd := &cobra.Command{
		Use:   "backup FILE|-",
		Short: "Save a cluster's keyspaces, permissions and revocations to a file",
		Long: "Save all keyspaces for 'meshkv restore': keys of every type, expiry times, settings and pools. Each keyspace is a\n" +
			"point-in-time snapshot, and writers are not blocked. If FILE is -, the backup goes to stdout. Values bound to a node or a lease session are omitted.\n" +
			"The backup of a secured cluster includes revocations and permissions, but no private keys. It requires read on '*'.\n\n" +
			"The file is replaced atomically. If some keyspaces are unavailable, the others are saved and the exit code is 5; an existing\n" +
			"FILE is then kept, and the backup is written to FILE" + backup.IncompleteSuffix + ".\n\n" +
			"If a strong keyspace has been recovered since the earlier backup, or the cluster has no keys, that backup may have the only copy\n" +
			"of lost data. It is kept as FILE" + backup.KeptInfix + "TIME until you delete it. It is also kept if the file or the servers cannot be read to check this.",
		Example: "  meshkv backup /var/backups/meshkv.backup\n  meshkv backup - --keyspaces config,net | zstd > config.zst",
		Args:    exactArgs("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			out, reportTo := backup.Output{Path: args[0]}, a.stdout
			if (args[0] == "-" || a.isStdout(args[0])) && !o.DryRun {
				if isTerminal(a.stdout) {
					return usererr.Usagef("refusing to write a backup to a terminal; redirect it: meshkv backup - > FILE")
				}
				out.Writer, reportTo = a.stdout, a.stderr
			}
			if err := keypath.CheckKeyspaces(o.Keyspaces); err != nil {
				return err
			}
			c, closer, err := a.transferClient().Connect(cmd.Context())
			if err != nil {
				return fmt.Errorf("backup: %w", err)
			}
			defer closer.Close()
			replaced := notes.Overwrites(out.Path)
			r, err := backup.Save(cmd.Context(), c, out, o)
			if err == nil && out.Writer == nil && !o.DryRun {
				a.note(replaced)
			}
			if r == nil {
				return err
			}
			return cmp.Or(a.printReport(reportTo, r), err) // an incomplete backup returns a report and an error
		},
	}
	listflag.Define(cmd.Flags(), &o.Keyspaces, "keyspaces", nil, "comma-separated keyspaces to save (default: all)")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "only show what would be saved")
	cmd.Flags().BoolVar(&o.AllowStale, "allow-stale", false, "if a strong keyspace has lost its quorum, save it from a single replica, which may lack recent writes")
	disableEnv(cmd, "keyspaces")
	return a.bulkClientFlags(cmd)
}

// keyspacesOf lists the keyspaces that member m replicates. It dials m directly if the
// target node cannot relay the call.
func (a *app) keyspacesOf(ctx context.Context, m client.Member) ([]client.KeyspaceInfo, error) {
	c, err := a.dialer().ConnectMember(ctx, m)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.Keyspaces(ctx)
}

// isStdout reports whether name refers to the same file as stdout, as /dev/stdout does.
func (a *app) isStdout(name string) bool {
	f, ok := a.stdout.(*os.File)
	if !ok {
		return false
	}
	out, err := f.Stat()
	if err != nil {
		return false
	}
	info, err := os.Stat(name)
	return err == nil && os.SameFile(out, info)
}
