package commands

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/role"
)

func (a *app) forceLeaveCommand() *cobra.Command {
	var failed bool
	cmd := &cobra.Command{
		Use:   "force-leave NODE... | --failed",
		Short: "Remove failed nodes from the cluster",
		Long: "Mark failed nodes as having left, on all nodes. They no longer count toward write quorums, their ephemeral keys\n" +
			"are deleted, and their voters are replaced if there is a spare server. A node that returns becomes a member\n" +
			"again, with all its data. A node that is alive is refused with exit code 2; the other nodes are still removed.\n" +
			"On a node that reaches only a minority of the members, the command warns that the nodes may still be running.\n" +
			"If a node has a subnet of the container network ('meshkv net'), the subnet is freed, which needs a quorum.",
		Example: "  meshkv force-leave host-3 host-4\n  meshkv force-leave --failed",
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case failed && len(args) > 0:
				return usererr.Usagef("--failed selects all failed nodes: pass either names or --failed")
			case !failed && len(args) == 0:
				return exactArgs("NODE")(cmd, args)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				if !failed {
					return a.forceLeave(ctx, c, args)
				}
				members, err := c.Members(ctx)
				if err != nil {
					return fmt.Errorf("force-leave: list the members: %w", err)
				}
				var names []string
				for _, m := range members {
					if m.Status == client.MemberFailed {
						names = append(names, m.Name)
					}
				}
				if len(names) == 0 {
					fmt.Fprintln(a.stderr, "no member has failed")
				}
				return a.forceLeave(ctx, c, names)
			})
		},
	}
	cmd.Flags().BoolVar(&failed, "failed", false, "remove all members that 'meshkv members' lists as failed")
	disableEnv(cmd, "failed")
	return a.clientFlags(cmd)
}

// maxConcurrentRemovals limits the calls that force-leave has in flight.
const maxConcurrentRemovals = 64

// forceLeave removes the named members, reports the outcome for each, and returns the last
// error. The calls are concurrent, because without a quorum each one can wait for seconds
// to free a subnet, and the remaining members must still be removed within --timeout.
func (a *app) forceLeave(ctx context.Context, c remote.Node, names []string) (last error) {
	before := membersOf(ctx, c)
	errs := make([]error, len(names))
	calls := fanout.New(maxConcurrentRemovals)
	for i, name := range names {
		calls.Go(func() { errs[i] = c.ForceLeave(ctx, name) })
	}
	calls.Wait()
	defer a.noteRemovals(ctx, c, before, slices.DeleteFunc(slices.Clone(before), func(m client.Member) bool {
		i := slices.Index(names, m.Name)
		return i < 0 || errs[i] != nil
	}))
	for i, name := range names {
		if errs[i] == nil {
			if err := a.printDone(map[string]any{"left": name}, name, display.Printable(name)+" was removed"); err != nil {
				return err
			}
			continue
		}
		if last != nil {
			fmt.Fprintln(a.stderr, "meshkv:", display.OneLine(last.Error()))
		}
		last = fmt.Errorf("force-leave %s: %w", display.Printable(name), errs[i])
	}
	return last
}

// noteRemovals says what force-leave has destroyed. Both lists describe the members before the removal.
func (a *app) noteRemovals(ctx context.Context, c remote.Node, all, removed []client.Member) {
	var names []string
	server := false
	for _, m := range removed {
		if m.Status == client.MemberLeft {
			fmt.Fprintln(a.stderr, display.Printable(m.Name), "was no longer a member even before this command")
			continue
		}
		names, server = append(names, m.Name), server || slices.Contains(m.Roles, role.Server)
	}
	if len(names) > 0 {
		fmt.Fprintf(a.stderr, "deleted the ephemeral keys and service instances of %s; a node that returns publishes them again\n", display.Printable(health.List(names)))
		a.warnIfMinority(all, removed)
	}
	if server {
		a.warnIfUnsafe(ctx, c)
	}
}

// warnIfMinority explains the consequences of a removal by a node that may be the one that is cut
// off. The removal cannot be refused: it is also how the survivors of a real loss continue.
func (a *app) warnIfMinority(all, removed []client.Member) {
	isSilent := func(m client.Member) bool {
		return !m.Stopped && (m.Status == client.MemberFailed || m.Status == client.MemberSuspect)
	}
	self, members, reached, silent := "the node", 0, 0, 0
	for _, m := range all {
		if m.Self {
			self = display.Printable(m.Name)
		}
		if m.Status != client.MemberLeft {
			members++
		}
		if m.Status == client.MemberAlive {
			reached++
		} else if isSilent(m) && !role.IsDisposable(m.Roles) {
			silent++
		}
	}
	if problem.IsMinority(reached, silent) && slices.ContainsFunc(removed, isSilent) {
		fmt.Fprintf(a.stderr, "warning: %s reached only %d of %d other members, so it may be the one that is cut off, and the removed nodes may still be running.\n"+
			"  At %[1]s, writes with --acks quorum or all now succeed without a copy on them, and 'meshkv doctor' no longer lists them.\n"+
			"  Check from the other side: run 'meshkv doctor' on one of them. If they are running, repair the network, and they become members again.\n",
			self, reached-1, members-1)
	}
}
