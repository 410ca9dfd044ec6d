package commands

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/undo"
)

func (a *app) rollbackCommand() *cobra.Command {
	var (
		o           transfer.RollbackOptions
		to          momentFlag
		prefix      string
		yes, nxKeys bool
	)
	cmd := &cobra.Command{
		Use:   "rollback KS --to TIME [--prefix P] | rollback KS FILE",
		Short: "Roll a keyspace back to an earlier time, or to an export",
		Long: "Roll a keyspace back: put the keys that differ, and delete those that did not exist. The rollback consists of ordinary\n" +
			"writes, so it replicates, reaches watches, and can be undone or repeated. It skips logs, bounded counters,\n" +
			"expired values, locks, pushes of 'meshkv files', and values that are bound to a node or a lease session. To revert one\n" +
			"mistake and keep the other writes, use 'meshkv undo'.\n\n" +
			"With --to, the earlier state comes from the keyspace's history. The command shows what differs, and asks for\n" +
			"confirmation on a terminal. It changes nothing if the history does not cover that time. In a strong keyspace,\n" +
			"it skips the keys that have changed since the comparison, restores the others, and exits with code 4.\n\n" +
			"With FILE, the state comes from 'meshkv export'. The keyspace must then be eventual, and frozen.",
		Example: "  meshkv keyspace rollback nodes --to 10m --dry-run\n  meshkv keyspace rollback nodes --to 2026-01-02T15:04:05Z --prefix eu/\n" +
			"  meshkv keyspace freeze nodes\n  meshkv keyspace rollback nodes nodes.jsonl\n  meshkv keyspace thaw nodes",
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case to.Moment != nil:
				return exactArgs("KS")(cmd, args)
			case len(args) == 1 || cmd.Flags().Changed("prefix"):
				return usererr.Usagef("pass --to with a time such as 10m, or an export as FILE; --prefix requires --to")
			case nxKeys:
				return usererr.Usagef("--nx-keys requires --to")
			}
			return exactArgs("KS", "FILE")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if to.Moment != nil {
				return a.rollbackTo(cmd.Context(), transfer.UndoOptions{
					Keyspace: args[0], Prefix: prefix, Since: *to.Moment,
					Request: undo.Request{NXKeys: nxKeys}, DryRun: o.DryRun,
				}, yes)
			}
			res, err := a.transferClient().Rollback(cmd.Context(), args[0], a.input(args[1]), o)
			if err != nil {
				return err
			}
			return a.printImportResult(res)
		},
	}
	cmd.Flags().Var(&to, "to", "roll back to this time: "+momentUsage)
	cmd.Flags().StringVar(&prefix, "prefix", "", "with --to, roll back only the keys with this prefix")
	cmd.Flags().BoolVar(&nxKeys, "nx-keys", false, "with --to, "+nxKeysUsage)
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "only show what would be changed")
	disableEnv(cmd, "to", "prefix", "nx-keys")
	return a.bulkClientFlags(cmd)
}

func (a *app) rollbackTo(ctx context.Context, o transfer.UndoOptions, yes bool) error {
	if err := keypath.CheckKeyspace(o.Keyspace); err != nil {
		return err
	}
	o.Request.Rollback = true
	plan, err := a.revert(ctx, o, yes)
	if !plan.UndoTo.IsZero() {
		defer promiseUndo(ctx, a.stderr, a.dialer(), &plan, "to undo the rollback, repeat it with --to "+plan.Moment(plan.UndoTo))
	}
	switch {
	case err != nil && !plan.UndoTo.IsZero():
		if interrupted(ctx, err) {
			fmt.Fprintf(a.stderr, "meshkv: to finish the rollback, repeat it with --to %s\n", plan.Moment(plan.To))
		}
		return fmt.Errorf("rollback: stopped partway; repeat the command with --to %s to finish: %w", plan.Moment(plan.To), err)
	case err != nil:
		return fmt.Errorf("rollback: %w", err)
	}
	if changed := plan.Skipped(undo.Changed); len(changed) > 0 && plan.Strong && !plan.DryRun {
		return &usererr.Error{Cause: client.ErrConflict, Text: fmt.Sprintf("rollback: skipped %s that changed after the comparison, such as %.100q; the others are restored. To overwrite the new values, repeat the command with --to %s",
			display.Keys(len(changed)), changed[0], plan.Moment(plan.To))}
	}
	return nil
}
