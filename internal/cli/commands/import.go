package commands

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/listflag"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/format/display"
)

const dryRunUsage = "only count what would be changed"

func (a *app) importCommand() *cobra.Command {
	var (
		o   transfer.ImportOptions
		all bool
	)
	cmd := &cobra.Command{
		Use:   "import KS[/PREFIX] FILE|DIR|-",
		Short: "Load keys from a directory, an export, a CSV, JSON or .env file, Consul or etcd",
		Long: "Load keys from a file, or from stdin if FILE is -. Each file under DIR becomes one key, named by its path; .git is\n" +
			"skipped. PREFIX is put before each key. Other keys are kept unless you pass --prune, and keys that are already equal\n" +
			"are not written, so an interrupted import can be repeated.\n\n" +
			"The format is detected: an export, CSV with a key,value header, .env, KEY VALUE lines, JSON, or the output of\n" +
			"'meshkv ls -o json', 'consul kv export' or 'etcdctl snapshot save'. The whole file is validated before anything is\n" +
			"written. An ambiguous file is rejected with the line and the flag that resolves it.",
		Example: "  meshkv import config app.env --dry-run\n  meshkv import hosts hosts.csv --columns 'Host name,IP address'\n" +
			"  meshkv import hosts no-header.csv --columns 1,2\n  meshkv import config/app/ ./conf --prune\n  meshkv import --all all.jsonl",
		Args: func(cmd *cobra.Command, args []string) error {
			if all {
				return exactArgs("FILE")(cmd, args)
			}
			return exactArgs("KS", "FILE")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if all {
				return a.transferClient().ImportAll(cmd.Context(), a.input(args[0]), o, a.printImportResult)
			}
			keyspace, prefix, err := keypath.ParsePrefix(args[0])
			if err != nil {
				return fmt.Errorf("%w; check the order of the arguments: %s", err, cmd.UseLine())
			}
			o.Prefix = prefix
			res, err := a.transferClient().Import(cmd.Context(), keyspace, a.input(args[1]), o)
			if err != nil {
				return err
			}
			return a.printImportResult(res)
		},
	}
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "validate the file, show its first keys and count the changes, without writing")
	cmd.Flags().BoolVar(&o.Force, "force", false, "accept an export that was edited or truncated")
	cmd.Flags().BoolVar(&o.Prune, "prune", false, "delete the keys under the prefix that are not in the input, except locks; --dry-run lists them")
	cmd.Flags().BoolVar(&all, "all", false, "import a file written by 'export --all', keeping the name of each keyspace")
	cmd.Flags().StringVar(&o.Format, "format", "", "input format: env, plain (literal values), csv, json (one object per key) or object (one JSON object with all keys); detected by default")
	listflag.Define(cmd.Flags(), &o.Columns, "columns", nil, "columns to import, as KEY,VALUE[,EXPIRES]: names of CSV columns or JSON fields, or positions such as 1,2 for CSV without a header")
	cmd.Flags().StringVar(&o.Delimiter, "delimiter", "", "character that separates CSV cells, or 'tab' (default: detect comma, semicolon, | or tab)")
	disableEnv(cmd, "format", "columns", "delimiter", "prune") // these flags concern one particular input, so MESHKV_* variables must not set them
	return a.bulkClientFlags(cmd)
}

// printImportResult prints the result of an import or a rollback.
func (a *app) printImportResult(r transfer.Result) error {
	switch a.output {
	case formatJSON:
		return a.printJSON(r)
	case formatRaw:
		_, err := fmt.Fprintln(a.stdout, r.Put+r.Deleted)
		return err
	}
	would := ""
	if r.DryRun {
		would = "would be "
	}
	text := fmt.Sprintf("%s: %s %sput, %s deleted, %s equal", r.Name, display.Thousands(r.Put), would, display.Thousands(r.Deleted), display.Thousands(r.Equal))
	if r.Left > 0 {
		text += fmt.Sprintf(", %s left unchanged (such as ephemeral values, logs, bounded counters or locks)", display.Thousands(r.Left))
	}
	_, err := fmt.Fprintln(a.stdout, text)
	return err
}
