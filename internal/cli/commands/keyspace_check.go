package commands

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// checkTimeout is the default --timeout of "keyspace check", in which each replica
// reads all its data.
const checkTimeout = 2 * time.Minute

// A maintainer is a connection that can compare replicas and undo the decommissioning
// of a server.
type maintainer interface {
	CompareReplicas(ctx context.Context, keyspace string) (client.ReplicaComparison, error)
	TakeBack(ctx context.Context, server string) error
}

// withMaintainer is like withNode for commands that need a maintainer.
func (a *app) withMaintainer(ctx context.Context, fn func(ctx context.Context, u maintainer) error) error {
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		u, ok := c.(maintainer)
		if !ok {
			return client.ErrBadRequest
		}
		return fn(ctx, u)
	})
}

func (a *app) keyspaceCheckCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check KS",
		Short: "Compare the replicas of a strong keyspace",
		Long: "Compare the replicas of a strong keyspace at one revision, including up to 32 read-only replicas. Exit code 1 if\n" +
			"one differs. A replica that is unreachable or too old is listed with the reason. Leaders run this check on the\n" +
			"voters every hour, and read-only replicas that differ resync by themselves.",
		Example: "  meshkv keyspace check jobs",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkStrongKeyspace(args[0]); err != nil {
				return err
			}
			return a.withMaintainer(cmd.Context(), func(ctx context.Context, u maintainer) error {
				got, err := u.CompareReplicas(ctx, args[0])
				if err != nil {
					return fmt.Errorf("keyspace check: %w", err)
				}
				return a.printComparison(got)
			})
		},
	}
	return a.clientFlagsWithTimeout(cmd, checkTimeout, "give up after this long; 0 never gives up")
}

// printComparison prints the result of "keyspace check", and returns an error if
// replicas differ.
func (a *app) printComparison(got client.ReplicaComparison) error {
	var differ []string
	for _, r := range got.Replicas {
		if r.Differs {
			differ = append(differ, r.Server)
		}
	}
	for _, r := range got.ReadOnly {
		if r.Differs {
			differ = append(differ, r.Node)
		}
	}
	var err error
	switch a.output {
	case formatJSON:
		err = a.printJSON(got)
	case formatRaw:
		for _, server := range differ {
			fmt.Fprintln(a.stdout, server)
		}
	default:
		t := display.NewTable(a.stdout, "SERVER", "REPLICA", "REVISION", "DIGEST")
		for _, r := range got.Replicas {
			switch {
			case r.Digest == "":
				t.Row(r.Server, r.Replica, "-", "unknown: "+display.Printable(r.Why))
			case r.Differs:
				t.Row(r.Server, r.Replica, display.Int(r.Revision), r.Digest+"  differs")
			default:
				t.Row(r.Server, r.Replica, display.Int(r.Revision), r.Digest)
			}
		}
		for _, r := range got.ReadOnly {
			switch {
			case r.Differs:
				t.Row(r.Node, "read-only", "-", "differs, and is being resynced: "+display.Printable(r.Why))
			case r.Compared:
				t.Row(r.Node, "read-only", "-", "matches")
			default:
				t.Row(r.Node, "read-only", "-", "not compared: "+display.Printable(r.Why))
			}
		}
		err = t.Flush()
	}
	if err == nil && len(differ) > 0 {
		err = &usererr.Error{Text: fmt.Sprintf("keyspace check: %s: the replica at %s differs from the others", got.Name, strings.Join(differ, ", "))}
	}
	return err
}
