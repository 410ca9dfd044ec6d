package commands

import (
	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/transfer"
)

func (a *app) exportCommand() *cobra.Command {
	var (
		o      transfer.ExportOptions
		all    bool
		format string
		at     momentFlag
	)
	cmd := &cobra.Command{
		Use:   "export KS[/PREFIX] > FILE",
		Short: "Write a keyspace to a file, as JSON lines or CSV",
		Long: "Write all keys of a keyspace to stdout, one JSON line per value, field and element, as input for 'meshkv import' and\n" +
			"'meshkv keyspace rollback'. The last line has a checksum; a file without it is rejected.\n" +
			"With --all, every keyspace of the target node is exported, one after another. With a PREFIX, only the keys that\n" +
			"have it are exported, under the rest of their names, as input for 'meshkv import KS/PREFIX'.\n\n" +
			"Ephemeral values are skipped and counted. Logs and bounded counters cannot be imported, so the export\n" +
			"fails if it finds one, unless --partial skips them too.\n\n" +
			"--format csv writes a table for spreadsheets instead, with the columns key, value and expires. It includes\n" +
			"ephemeral values, and fails on data types and binary data unless --partial skips them. A cell that a spreadsheet\n" +
			"would run as a formula (starting with =, +, - or @) gets a leading apostrophe, so CSV is not a backup.",
		Example: "  meshkv export nodes > nodes.jsonl\n  meshkv export nodes --at 10m > before.jsonl\n  meshkv export --all > all.jsonl\n  meshkv export nodes --format csv > nodes.csv",
		Args: func(cmd *cobra.Command, args []string) error {
			if all {
				return exactArgs()(cmd, args)
			}
			return exactArgs("KS")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			switch o.At = at.Moment; {
			case o.At != nil && (all || format == "csv"):
				return usererr.Usagef("--at exports one keyspace as JSON lines; it does not work with --all or --format csv")
			case format != "jsonl" && format != "csv":
				return usererr.Usagef("unknown --format %q; use jsonl or csv", format)
			case format == "csv" && all:
				return usererr.Usagef("--format csv holds one keyspace per file; pass a keyspace name instead of --all")
			}
			name := "--all"
			if !all {
				var err error
				if name, o.Prefix, err = keypath.ParsePrefix(args[0]); err != nil {
					return err
				}
			}
			if o.Prefix != "" && format == "csv" {
				return usererr.Usagef("--format csv exports a whole keyspace; omit the prefix")
			}
			if isTerminal(a.stdout) {
				return usererr.Usagef("refusing to write an export to a terminal; redirect it: meshkv export %s > FILE ('meshkv ls' shows the keys)", name)
			}
			if format == "csv" {
				return a.transferClient().ExportCSV(cmd.Context(), a.stdout, name, o)
			}
			if all {
				return a.transferClient().ExportAll(cmd.Context(), a.stdout, o)
			}
			return a.transferClient().Export(cmd.Context(), a.stdout, name, o)
		},
	}
	cmd.Flags().BoolVar(&o.Partial, "partial", false, "skip keys that the output format cannot represent, instead of failing")
	cmd.Flags().StringVar(&format, "format", "jsonl", "jsonl (for import and rollback) or csv (for spreadsheets)")
	cmd.Flags().Var(&at, "at", "export the keys as they were at this time: "+momentUsage)
	disableEnv(cmd, "format", "at")
	cmd.Flags().BoolVar(&all, "all", false, "export every keyspace that the node has")
	return a.bulkClientFlags(cmd)
}
