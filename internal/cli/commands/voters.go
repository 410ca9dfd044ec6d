package commands

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// moveTimeout is the default --timeout of commands that move replicas. The moves
// continue after it expires.
const moveTimeout = 2 * time.Minute

func (a *app) votersCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "voters KS [1|3|5 | add NODE | rm NODE]",
		Short: "List or change the voters of a strong keyspace",
		Long: "List the voters of a strong keyspace, set their number, or add or remove one server. A new voter first receives\n" +
			"all data; the command returns when the change is complete. The change also applies to the keyspaces that share\n" +
			"the same Raft log. The name _system selects the placement table. Exit code 4 if there are too few servers.",
		Example: "  meshkv voters locks\n  meshkv voters locks 5\n  meshkv voters locks add host-4\n  meshkv voters locks rm host-2",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) <= 1 {
				return exactArgs("KS")(cmd, args)
			}
			if len(args) == 2 && args[1] != "add" && args[1] != "rm" {
				return nil
			}
			return exactArgs("KS", "add|rm", "NODE")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkStrongKeyspace(args[0]); err != nil {
				return err
			}
			if len(args) == 1 {
				return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error { return a.voters(ctx, c, args[0]) })
			}
			if len(args) == 2 {
				return a.setVoters(cmd.Context(), args[0], args[1])
			}
			var (
				change       func(remote.Node, context.Context, string, string) error
				verb, result string
			)
			switch args[1] {
			case "add":
				change, verb, result = remote.Node.AddVoter, "added", "is a voter"
			case "rm":
				change, verb, result = remote.Node.RemoveVoter, "removed", "is no longer a voter"
			default:
				return usererr.Usagef("unknown action %q: expected add NODE or rm NODE", display.Printable(args[1]))
			}
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				if err := change(c, ctx, args[0], args[2]); err != nil {
					return stillInProgress(ctx, fmt.Errorf("voters: %w", err), "'meshkv voters "+args[0]+"' shows it")
				}
				if info, err := c.StrongInfo(ctx, args[0]); err == nil && len(info.Beside) > 0 {
					fmt.Fprintln(a.stderr, "the change also applies to the keyspaces in the same log:", display.Printable(strings.Join(info.Beside, ", ")))
				}
				if args[1] == "rm" {
					a.warnIfUnsafe(ctx, c)
				}
				return a.printDone(map[string]any{"name": args[0], verb: args[2]}, args[2], fmt.Sprintf("%s: %s %s", args[0], display.Printable(args[2]), result))
			})
		},
	}
	return a.clientFlagsWithTimeout(cmd, moveTimeout, "wait this long for the change; 0 waits indefinitely")
}

// A voterCounter is a connection that can set the number of voters of a keyspace.
type voterCounter interface {
	SetVoters(ctx context.Context, keyspace string, voters int) error
}

// setVoters runs "voters KS N".
func (a *app) setVoters(ctx context.Context, keyspace, count string) error {
	n, err := strconv.Atoi(count)
	if err != nil || n != 1 && n != 3 && n != 5 {
		return usererr.Usagef("invalid argument %q: expected a voter count of 1, 3 or 5, or add NODE, or rm NODE", display.Printable(count))
	}
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		counter, ok := c.(voterCounter)
		if !ok {
			return client.ErrBadRequest
		}
		if err := counter.SetVoters(ctx, keyspace, n); err != nil {
			return stillInProgress(ctx, fmt.Errorf("voters: %w", err), "'meshkv voters "+keyspace+"' shows it")
		}
		info, err := c.StrongInfo(ctx, keyspace)
		if err != nil {
			return fmt.Errorf("voters: the number of voters was changed, but reading the keyspace's new state failed: %w", err)
		}
		if n == 1 {
			a.warnIfUnsafe(ctx, c)
		}
		text := fmt.Sprintf("%s: voter count is %d", keyspace, n)
		if len(info.Beside) > 0 {
			text += "; the same applies to " + display.Printable(strings.Join(info.Beside, ", ")) + " in the same log"
		}
		return a.printDone(map[string]any{"name": keyspace, "wanted_voters": n, "beside": append([]string{}, info.Beside...)}, strconv.Itoa(n), text)
	})
}

// stillInProgress replaces a timeout error with an error that says that the change
// continues in the background, followed by the given hint. It returns other errors
// unchanged.
func stillInProgress(ctx context.Context, err error, hint string) error {
	if errors.Is(err, client.ErrTimeout) || errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return &usererr.Error{Text: fmt.Sprintf("the change is not complete yet, and continues in the background: %s", hint), Cause: client.ErrTimeout}
	}
	return err
}

func (a *app) voters(ctx context.Context, c remote.Node, keyspace string) error {
	i, err := c.StrongInfo(ctx, keyspace)
	if err != nil {
		return fmt.Errorf("voters: %w", err)
	}
	switch a.output {
	case formatJSON:
		return a.printJSON(struct {
			Name   string               `json:"name"`
			Leader string               `json:"leader"`
			Voters []client.StrongVoter `json:"voters"`
		}{i.Name, i.Leader, append([]client.StrongVoter{}, i.Voters...)})
	case formatRaw:
		for _, v := range i.Voters {
			fmt.Fprintln(a.stdout, v.Server)
		}
		return nil
	}
	t := display.NewTable(a.stdout, "SERVER", "ROLE", "ALIVE", "REPLICA")
	for _, v := range i.Voters {
		role := v.Role
		if v.Server == i.Leader {
			role = "leader"
		}
		alive := "yes"
		if !v.Alive {
			alive = "no"
		}
		t.Row(v.Server, role, alive, v.Replica)
	}
	return t.Flush()
}

func (a *app) decommissionCommand() *cobra.Command {
	var undo bool
	cmd := &cobra.Command{
		Use:   "decommission NODE",
		Short: "Move the replicas of all strong keyspaces away from a server",
		Long: "Move the replicas of all strong keyspaces away from a server. When the command returns, the server has none and gets\nno new ones. Stop it afterwards, or let it leave.\n" +
			"With --undo, the server may have replicas again. It gets them when a group lacks voters, or through 'meshkv voters KS add NODE'.",
		Example: "  meshkv decommission host-3\n  meshkv decommission host-3 --undo",
		Args:    exactArgs("NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if undo {
				return a.undoDecommission(cmd.Context(), args[0])
			}
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				if err := c.Decommission(ctx, args[0]); err != nil {
					return stillInProgress(ctx, fmt.Errorf("decommission %s: %w", display.Printable(args[0]), err), "run the command again to wait longer")
				}
				fmt.Fprintf(a.stderr, "%s stays decommissioned, even after a restart, until 'meshkv decommission %[1]s --undo'\n", display.Printable(args[0]))
				a.warnIfUnsafe(ctx, c)
				return a.printDone(map[string]any{"decommissioned": args[0]}, args[0], display.Printable(args[0])+" no longer has replicas of strong keyspaces")
			})
		},
	}
	cmd.Flags().BoolVar(&undo, "undo", false, "undo a decommission, so that the server can hold replicas again")
	return a.clientFlagsWithTimeout(cmd, moveTimeout, "wait this long for the replicas to move; 0 waits indefinitely")
}

// undoDecommission runs "decommission --undo".
func (a *app) undoDecommission(ctx context.Context, server string) error {
	return a.withMaintainer(ctx, func(ctx context.Context, u maintainer) error {
		if err := u.TakeBack(ctx, server); err != nil {
			return fmt.Errorf("decommission --undo %s: %w", display.Printable(server), err)
		}
		return a.printDone(map[string]any{"taken_back": server}, server, display.Printable(server)+" may hold replicas of strong keyspaces again")
	})
}
