package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/undo"
)

const nxKeysUsage = "also restore the missing keys that Redis's SET NX wrote with a TTL; if they are locks, their former owners get them back"

// maxDifferences is how many routine keys of each kind a plan lists, unless it is a dry run.
const maxDifferences = 10

func (a *app) undoCommand() *cobra.Command {
	var (
		o            transfer.UndoOptions
		since, until momentFlag
		deletes, yes bool
	)
	cmd := &cobra.Command{
		Use:   "undo KS[/PREFIX] --since TIME [--until TIME]",
		Short: "Revert a mistake, and keep the other writes",
		Long: "Revert the selected changes to the keys with a prefix. 'meshkv history KS --since TIME' prints the command for each\n" +
			"burst of changes. The command shows its plan, and asks for confirmation on a terminal. It can be repeated, and prints\n" +
			"how to undo it.\n\n" +
			"It skips and lists the keys that have changed since, and never touches a lock. It also skips logs, bounded counters,\n" +
			"pushes of 'meshkv files', expired values, and values that are bound to a node or a lease session. In an eventual\n" +
			"keyspace, it replaces only the selected versions: a write that has not arrived yet survives as a concurrent value.\n" +
			"It also skips and lists a write that was made before the period but arrived in it, or was made in it but arrived later.\n\n" +
			"If the history has a gap, or does not say who made a change, the command reverts what it can and exits with code 1.",
		Example: "  meshkv undo config/app/ --since 10m --deletes --dry-run\n  meshkv undo config --since 14:05 --until 14:07 --client deploy\n" +
			"  meshkv undo config/greeting --exact --since 1h",
		Args: exactArgs("KS[/PREFIX]"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if o.Keyspace, o.Prefix, err = keypath.ParsePrefix(args[0]); err != nil {
				return err
			}
			for _, name := range []string{"client", "node"} { // an unset shell variable must not widen the selection
				if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
					return usererr.Usagef("--%s is empty; pass a name, or omit the flag", name)
				}
			}
			if err := o.Select(since.Moment, until.Moment, deletes); err != nil {
				return err
			}
			return a.undo(cmd.Context(), o, yes)
		},
	}
	f := cmd.Flags()
	f.Var(&since, "since", "select the changes at or after this time: "+momentUsage)
	f.Var(&until, "until", "select only the changes at or before this time")
	f.StringVar(&o.Request.Client, "client", "", "select only the changes of the client with this name")
	f.StringVar(&o.Request.Node, "node", "", "select only the changes that were made at this node")
	f.BoolVar(&deletes, "deletes", false, "select only deletes, including those of set elements and map fields")
	f.BoolVar(&o.Request.OneKey, "exact", false, "select only the key PREFIX, and no longer keys")
	f.BoolVar(&o.Request.NXKeys, "nx-keys", false, nxKeysUsage)
	f.BoolVar(&o.Request.Merge, "merge", false, "also revert the changes of a counter that has been added to since, and keep those adds")
	f.BoolVar(&o.Request.Late, "late", false, "also select the changes that were made before the period but arrived in it, or were made in it but arrived later")
	f.BoolVar(&o.DryRun, "dry-run", false, "only show the plan")
	f.BoolVar(&yes, "yes", false, "do not ask for confirmation")
	disableEnv(cmd, "since", "until", "client", "node", "deletes", "exact", "nx-keys", "merge", "late")
	return a.bulkClientFlags(cmd)
}

func (a *app) undo(ctx context.Context, o transfer.UndoOptions, yes bool) error {
	plan, err := a.revert(ctx, o, yes)
	if !plan.UndoTo.IsZero() && plan.Client != "" {
		advice := fmt.Sprintf("to undo this, run: meshkv undo %s --since %s --client %s",
			o.Address(), display.ShellQuote(plan.Moment(plan.UndoTo)), display.ShellQuote(plan.Client))
		if !plan.Strong { // a later change from anti-entropy has no client, and so might be selected
			advice += " --until " + display.Timestamp(plan.Ended)
		}
		if o.Request.Merge { // the writer that made this necessary is probably still adding
			advice += " --merge"
		}
		promiseUndo(ctx, a.stderr, a.dialer(), &plan, advice)
	} else if !plan.UndoTo.IsZero() { // no page has returned the name of the undo
		fmt.Fprintf(a.stderr, "meshkv: to see what it has written, and the --client that undoes it, run: meshkv history %s --since %s\n",
			display.ShellQuote(plan.Name+"/"+plan.Prefix), display.ShellQuote(plan.Moment(plan.UndoTo)))
	}
	switch {
	case err != nil && !plan.UndoTo.IsZero():
		since := plan.Moment(plan.To)
		if o.Request.Late && o.Since.Node == "" { // a node would exclude the overdue changes
			since = display.Timestamp(plan.To)
		}
		fmt.Fprintf(a.stderr, "meshkv: the undo has stopped partway; to finish it, repeat the command with --since %s --until %s\n",
			display.ShellQuote(since), display.Timestamp(cmp.Or(plan.Until, plan.Planned)))
		fallthrough
	case err != nil:
		return fmt.Errorf("undo: %w", err)
	}
	return plan.Incomplete()
}

// revert runs an undo or a rollback. It prints the plan, asks for confirmation, and prints the result.
func (a *app) revert(ctx context.Context, o transfer.UndoOptions, yes bool) (transfer.Plan, error) {
	var planned transfer.Plan
	var confirmed time.Time
	done, err := a.transferClient().Undo(ctx, o, func(p transfer.Plan) error {
		defer func() { confirmed = time.Now() }()
		planned = p
		a.notePlan(p)
		noteMissedWrites(a.stderr, p, o)
		if err := a.printDifferences(p.Differences, p.DryRun); err != nil {
			return err
		}
		noteRestores(a.stderr, p, o.Request.Rollback)
		if writes := !p.DryRun && p.Put+p.Deleted > 0; !writes || yes || !a.interactive {
			return nil
		}
		fmt.Fprintf(a.stderr, "This puts %s and deletes %s.\nType the keyspace's name to confirm: ", display.Keys(p.Put), display.Keys(p.Deleted))
		return confirm(ctx, a.stdin, o.Keyspace)
	})
	done.Began = confirmed
	if err != nil {
		return done, err
	}
	if err := a.printDifferences(done.SkippedAfter(planned), true); err != nil {
		return done, err
	}
	switch {
	case done.Put+done.Deleted+done.Equal+done.Left > 0:
	case o.Request.Client != "":
		hint := ""
		if len(done.OtherClients) > 0 {
			hint = "; there are changes by " + display.Printable(strings.Join(done.OtherClients, ", "))
		}
		fmt.Fprintf(a.stderr, "meshkv: the selection has no change by client %q%s\n", o.Request.Client, hint)
	case o.Request.Node != "":
		a.note(fmt.Sprintf("the selection has no change that was made at node %q; 'meshkv history %s --since TIME' shows the origin of each change", o.Request.Node, o.Keyspace))
	case o.Prefix != "":
		a.note(fmt.Sprintf("no key that starts with %q has such a change%s", o.Prefix, notes.PrefixHint(o.Keyspace, o.Prefix)))
	default:
		a.note("no key in " + o.Keyspace + " has such a change")
	}
	if !slices.Equal(done.Unreachable, planned.Unreachable) {
		a.noteUnreachable(done.Unreachable)
	}
	switch a.output {
	case formatJSON:
		return done, a.printJSON(done)
	case formatRaw:
		return done, a.printImportResult(done.Result)
	}
	would := ""
	if done.DryRun {
		would = "would be "
	}
	_, err = fmt.Fprintf(a.stdout, "%s: %s %sput, %s deleted, %s equal, %s skipped\n", o.Keyspace,
		display.Thousands(done.Put), would, display.Thousands(done.Deleted), display.Thousands(done.Equal), display.Thousands(done.Left))
	return done, err
}

// notePlan says which history a plan is based on, and what that history may lack.
func (a *app) notePlan(p transfer.Plan) {
	past := client.Past{Node: p.Node, At: p.To, Late: p.Late}
	if i := slices.IndexFunc(p.Gaps, func(g client.PastGap) bool { return g.From.IsZero() }); i >= 0 {
		fmt.Fprintf(a.stderr, "meshkv: selecting the changes since %s\n", display.Timestamp(p.To))
		past.At = p.Gaps[i].To
	}
	a.notePast(past)
	if !p.Until.IsZero() {
		fmt.Fprintf(a.stderr, "meshkv: selecting the changes until %s\n", display.Timestamp(p.Until))
	}
	if p.AtStart > 0 {
		fmt.Fprintf(a.stderr, "meshkv: the rollback keeps %s made at that time; to revert them too, use --to %s\n", display.Plural(p.AtStart, "change"), p.Moment(p.To.Add(-time.Millisecond)))
	}
	for _, gap := range p.Gaps {
		fmt.Fprintf(a.stderr, "meshkv: the history lacks the changes %s\n", display.Gap(gap))
	}
	a.noteUnreachable(p.Unreachable)
}

// noteMissedWrites names the other histories that a plan has read, and warns if late writes may make it wrong.
func noteMissedWrites(w io.Writer, p transfer.Plan, o transfer.UndoOptions) {
	noteOtherKeepers(w, p.Node, p.OtherNodes)
	if len(p.OtherNodes) > 0 && p.Late > 0 {
		fmt.Fprintln(w, "meshkv: the changes that those nodes date before --since stay in effect; if a clock was wrong, --late reverts them too, including the correct ones")
	}
	switch keys := p.Indirect(); {
	case o.Request.Rollback && p.Late > 0:
		fmt.Fprintf(w, "meshkv: the rollback also reverts the earlier changes that arrived after that time; to keep them, use 'meshkv undo' with --since %s\n", display.Timestamp(p.To))
	case len(keys) > 0:
		fmt.Fprintf(w, "meshkv: the changes of %s, such as %.100q, have arrived late, and no reachable node has recorded them all, so the history may lack values that were overwritten meanwhile\n",
			display.Keys(len(keys)), keys[0])
	}
}

func noteOtherKeepers(w io.Writer, node string, others []string) {
	if len(others) > 0 {
		fmt.Fprintf(w, "meshkv: also reading the history of %s, because some writes have reached %s late\n", display.Printable(strings.Join(others, ", ")), display.Printable(node))
	}
}

// noteRestores warns that a plan reverts a restore or an import.
func noteRestores(w io.Writer, p transfer.Plan, rollback bool) {
	if p.Restores == 0 {
		return
	}
	flag := "--since"
	if rollback {
		flag = "--to"
	}
	fmt.Fprintf(w, "meshkv: this reverts a restore or an import (%s); to keep it, use %s %s\n",
		display.Plural(p.Restores, "change"), flag, display.ShellQuote(p.Moment(p.Restored.Add(time.Millisecond))))
}

func (a *app) noteUnreachable(nodes []string) {
	if len(nodes) > 0 {
		fmt.Fprintf(a.stderr, "meshkv: unreachable: %s; writes that have not arrived from there are not reverted, and may become concurrent values\n", display.Printable(strings.Join(nodes, ", ")))
	}
}

// printDifferences lists the keys. Of the routine ones, it lists only a few unless all is true.
func (a *app) printDifferences(keys []transfer.KeyPlan, all bool) error {
	if len(keys) == 0 || a.output == formatJSON {
		return nil
	}
	w := a.stdout
	if a.output == formatRaw {
		w, keys = a.stderr, slices.DeleteFunc(slices.Clone(keys), func(d transfer.KeyPlan) bool { return d.Action != string(undo.Skip) })
	}
	t := display.NewTable(w)
	listed, omitted := make(map[string]int), 0
	for i, d := range keys {
		if i == 0 {
			t.Row("ACTION", "KEY", "NOW", "THEN")
		}
		if kind := d.RoutineKind(); kind != "" && !all {
			if listed[kind]++; listed[kind] > maxDifferences {
				omitted++
				continue
			}
		}
		t.Row(d.Action, d.Key, d.Current, d.Then)
		t.Continue(2, d.Diff)
	}
	err := t.Flush()
	if omitted > 0 {
		fmt.Fprintf(a.stderr, "meshkv: and %s more; --dry-run lists them all\n", display.Thousands(omitted))
	}
	return err
}
