package commands

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// recoverTimeout is the default limit for a recovery, which replays the log of each group.
const recoverTimeout = 2 * time.Minute

const floorUsage = "make new revisions, fencing tokens and lease IDs higher than this number (default: the server's current time in microseconds)"

// partitionWarning is shown before every recovery, because servers cannot distinguish a
// partition from a failure.
const partitionWarning = "Make sure that the lost servers are down, and not just unreachable from here. If they are only partitioned, they still have\n" +
	"a quorum, and recovery creates a second one. Both sides could then grant the same lock, and the other side's writes are\n" +
	"lost when the network heals."

// A recoverer is a connection that can recover Raft groups.
type recoverer interface {
	Recover(ctx context.Context, o client.RecoverOptions) (client.Recovery, error)
}

func (a *app) recoverCommand() *cobra.Command {
	var (
		o   client.RecoverOptions
		yes bool
	)
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Restore service after a majority of servers was lost permanently",
		Long: "Restart every Raft group that has lost its quorum from its most up-to-date surviving replica.\n" +
			"The placement table, which lists the strong keyspaces, is recovered first.\n" +
			"Acknowledged writes that only the lost servers had are lost, so restart those servers instead if you can.\n" +
			partitionWarning + "\n" +
			"The command shows its plan and asks for confirmation. It leaves working groups alone, and is safe to run again.\n\n" +
			"If no replica of a group survives, the exit code is 5. --force then restarts the group empty, ready for 'meshkv restore'.",
		Example: "  meshkv recover --dry-run\n  meshkv recover --yes",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := a.recover(cmd.Context(), o, yes); err != nil {
				return fmt.Errorf("recover: %w", err)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "show the plan and change nothing")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&o.Force, "force", false, "if no replica of a Raft group survives, restart the group with empty keyspaces")
	cmd.Flags().Uint64Var(&o.Floor, "floor", 0, floorUsage)
	disableEnv(cmd, "yes", "force", "floor")
	return a.clientFlagsWithTimeout(cmd, recoverTimeout, "give up after this long; 0 never gives up")
}

func (a *app) recover(ctx context.Context, o client.RecoverOptions, yes bool) error {
	preview := o
	preview.DryRun = true
	r, err := a.requestRecovery(ctx, preview)
	if err != nil {
		return err
	}
	if !o.DryRun && canRecover(r) {
		printRecoveryPlan(a.stderr, r)
		if !yes {
			if !isTerminal(a.stdin) {
				return usererr.Usagef("cannot ask for confirmation without a terminal; pass --yes")
			}
			fmt.Fprint(a.stderr, "Type 'recover' to continue: ")
			if err := confirm(ctx, a.stdin, "recover"); err != nil {
				return err
			}
		}
		// The Force option lets the server restart a Raft group without any of its data.
		// Set it only if the plan that the user confirmed includes such a reset.
		o.Force = slices.ContainsFunc(r.Groups, isReset)
		if r, err = a.requestRecovery(ctx, o); err != nil {
			return &usererr.Error{Cause: err, Text: err.Error() + "; some groups may have been recovered, and it is safe to run the command again"}
		}
	}
	r.DryRun = o.DryRun
	if err := a.printRecovery(r); err != nil {
		return err
	}
	var stranded []string
	for _, g := range r.Groups {
		if g.Action == client.RecoverNoSurvivor {
			stranded = append(stranded, groupTitle(g))
		}
	}
	if len(stranded) > 0 {
		return &usererr.Error{Cause: client.ErrNoQuorum, Text: fmt.Sprintf("no replica of %s survives. Start a server that still has its data directory. "+
			"If there is none, run 'meshkv recover --force', which restarts these groups empty, and then 'meshkv restore FILE'", strings.Join(stranded, ", "))}
	}
	return nil
}

func (a *app) requestRecovery(ctx context.Context, o client.RecoverOptions) (r client.Recovery, err error) {
	err = a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		rc, ok := c.(recoverer)
		if !ok {
			return client.ErrBadRequest
		}
		r, err = rc.Recover(ctx, o)
		return err
	})
	if reply.IsUnknownOperation(err) {
		err = &usererr.Error{Cause: err, Text: "the server is too old for this command; upgrade it, or run 'meshkv keyspace recover' for _system and then for each keyspace"}
	}
	return r, err
}

// canRecover reports whether executing the recovery plan r would change anything. All
// Raft groups depend on the system group, which stores the placement table. If it has
// no surviving replica, nothing can be recovered.
func canRecover(r client.Recovery) bool {
	for _, g := range r.Groups {
		if g.Action != client.RecoverNoSurvivor {
			return true
		}
		if g.Name == systemGroup {
			break
		}
	}
	return false
}

func isReset(g client.GroupRecovery) bool { return g.Action == client.RecoverReset }

func groupTitle(g client.GroupRecovery) string {
	switch {
	case g.Name == systemGroup:
		return g.Name + " (the placement table)"
	case !isSystemGroup(g.Name):
		return display.Printable(g.Name)
	case len(g.Keyspaces) == 0:
		return display.Printable(g.Name) + " (no keyspaces)"
	}
	return display.Printable(fmt.Sprintf("%s (%s)", g.Name, strings.Join(g.Keyspaces, ", ")))
}

// printRecoveryPlan shows what a recovery would do and lose.
func printRecoveryPlan(w io.Writer, r client.Recovery) {
	for _, g := range r.Groups {
		fmt.Fprintf(w, "%s: %d of %d voters lost (%s)\n", groupTitle(g), len(g.Lost), g.Voters, display.Printable(strings.Join(g.Lost, ", ")))
		switch {
		case g.Action == client.RecoverNoSurvivor:
			fmt.Fprintln(w, "  no replica survives")
		case g.Action == client.RecoverReset && g.Name == systemGroup:
			fmt.Fprintln(w, "  no replica survives: rebuild it from what the running nodes know")
		case g.Action == client.RecoverReset:
			fmt.Fprintln(w, "  no replica survives: restart it EMPTY, losing all its keys, locks and pools")
		case g.Index == 0:
			fmt.Fprintf(w, "  continue from the replica on %s, which is too old to report its log position\n", display.Printable(g.Survivor))
		default:
			fmt.Fprintf(w, "  continue from the replica on %s (log index %d, term %d)\n", display.Printable(g.Survivor), g.Index, g.Term)
		}
	}
	if slices.ContainsFunc(r.Groups, isReset) {
		fmt.Fprintln(w, "Stop your backup jobs on all hosts until you have restored the data, or they may replace their files with backups of the empty keyspaces.")
	}
	if canRecover(r) {
		fmt.Fprintln(w, "Acknowledged writes and lock grants that only the lost voters had will be lost. If those servers return, they delete their replicas.")
		fmt.Fprintln(w, "Empty their data directories first: until they reach a recovered server, they can still form the old quorum.")
		fmt.Fprintln(w, partitionWarning)
	}
}

func (a *app) printRecovery(r client.Recovery) error {
	switch {
	case a.output == formatJSON:
		r.Groups = append([]client.GroupRecovery{}, r.Groups...)
		return a.printJSON(r)
	case a.output == formatRaw:
		for _, g := range r.Groups {
			fmt.Fprintln(a.stdout, g.Name)
		}
	case len(r.Groups) == 0:
		fmt.Fprintln(a.stdout, "Every Raft group has a quorum; there is nothing to recover.")
	case r.DryRun || !canRecover(r):
		printRecoveryPlan(a.stdout, r)
	default:
		for _, g := range r.Groups {
			switch {
			case !g.Done:
				fmt.Fprintf(a.stdout, "%s: not recovered\n", groupTitle(g))
			case g.Action == client.RecoverFromSurvivor:
				fmt.Fprintf(a.stdout, "%s: recovered from %s, epoch %d\n", groupTitle(g), display.Printable(g.Survivor), g.Epoch)
			case len(g.Keyspaces) == 0:
				fmt.Fprintf(a.stdout, "%s: rebuilt, epoch %d\n", groupTitle(g), g.Epoch)
			default:
				fmt.Fprintf(a.stdout, "%s: restarted empty, epoch %d; restore the data with 'meshkv restore FILE'\n", groupTitle(g), g.Epoch)
			}
		}
	}
	return nil
}
