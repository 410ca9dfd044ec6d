package commands

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

func (a *app) leaveCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "leave [--force]",
		Short: "Make the node leave the cluster permanently and stop",
		Long: "Make the node leave the cluster permanently and stop. Its ephemeral keys disappear. To stop a node that will\n" +
			"come back, send SIGTERM to its agent instead.\n" +
			"A server first moves its replicas of strong keyspaces to other servers, or shrinks their Raft groups. The node\n" +
			"stays if it is the last voter (exit code 4), if a group has no quorum (5), or if no other member has its\n" +
			"eventual writes after 5 s, or the others fail to take its copy of a removed keyspace (5). With --force it then\n" +
			"prints what is lost and leaves anyway.",
		Example: "  meshkv leave",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return usererr.Usagef("leave takes no node name, and removes the node that it talks to; to remove %s, run 'meshkv leave' on %[1]s, "+
				"or pass its API address as --addr; if it has failed, run 'meshkv force-leave %[1]s'", display.Printable(args[0]))
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error { return a.leave(ctx, c, force) })
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "leave even if data is lost")
	return a.clientFlagsWithTimeout(cmd, moveTimeout, "wait this long for replicas to move; 0 waits indefinitely")
}

// warnIfUnsafe prints a note if the cluster would not survive the loss of a server.
func (a *app) warnIfUnsafe(ctx context.Context, c remote.Node) {
	reporter, ok := c.(interface {
		Health(context.Context) (client.Health, error)
	})
	if !ok {
		return
	}
	if h, err := reporter.Health(ctx); err == nil && h.FailureTolerance != nil && *h.FailureTolerance < 1 {
		fmt.Fprintln(a.stderr, "warning: the failure tolerance is now", doctor.DescribeTolerance(client.Status{FailureTolerance: h.FailureTolerance}))
	}
}

// onlyKeptAt names the removed keyspaces of which no other node has a copy. It returns nil if the node does not say.
func onlyKeptAt(ctx context.Context, c remote.Node, node string) (names []string) {
	all, _ := reply.Document[[]client.RemovedKeyspace](c.Call(ctx, &client.Call{Op: client.OpRemovedKeyspaces}))
	for _, k := range all {
		if len(k.Copies) == 1 && k.Copies[0].Node == node {
			names = append(names, k.Name)
		}
	}
	return names
}

func (a *app) leave(ctx context.Context, c remote.Node, force bool) error {
	st, err := c.Status(ctx)
	if err != nil {
		return fmt.Errorf("leave: %w", err)
	}
	result := map[string]any{"left": st.Name}
	removed := onlyKeptAt(ctx, c, st.Name)
	err = c.Leave(ctx)
	refused := errors.Is(err, client.ErrConflict) || errors.Is(err, client.ErrNoQuorum) || errors.Is(err, client.ErrUnavailable)
	if forcer, ok := c.(interface{ LeaveByForce(context.Context) error }); ok && force && refused {
		// The client may have failed over to another address since the first call. Make
		// sure that it still talks to the same node before forcing it to leave.
		if remote.VerifyName(ctx, c, st.Name) != nil {
			return fmt.Errorf("leave: %w", err)
		}
		result["overridden"] = display.OneLine(err.Error())
		fmt.Fprintf(a.stderr, "warning: %s\nLeaving anyway because of --force. Eventual writes that no other member has received are lost, too.\n", display.Printable(display.OneLine(err.Error())))
		err = forcer.LeaveByForce(ctx)
	}
	if err != nil {
		return stillInProgress(ctx, fmt.Errorf("leave: %w", err), "the node leaves once its replicas have moved; 'meshkv status' shows the progress")
	}
	note := "its ephemeral keys were deleted; its data directory is intact, so it rejoins if its agent starts again"
	if strings.Contains(a.addr, ",") {
		note = display.Printable(st.Name) + " was the first of the listed addresses to respond; to remove a node that is down, use 'meshkv force-leave NAME'\n" + note
	}
	if st.Members[client.MemberAlive] == 1 {
		note += "\nit reached no other member, so that directory may have the only copy of its data"
	}
	if len(removed) > 0 {
		note += "\nit had the only copies of removed keyspaces (" + strings.Join(removed, ", ") + "), which it has handed over only if another node can keep them; " +
			"if 'meshkv keyspace restore' finds none, start this agent again"
	}
	defer fmt.Fprintln(a.stderr, note)
	return a.printDone(result, st.Name, display.Printable(st.Name)+" has left")
}
