package commands

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) historyCommand() *cobra.Command {
	var (
		limit    int
		revision uint64
		since    momentFlag
	)
	cmd := &cobra.Command{
		Use:   "history KS/KEY | history KS[/PREFIX] --since TIME",
		Short: "Print the history of a key, or the recent changes to a keyspace",
		Long: "With --since, list the changes to all keys with a prefix, newest first, from the history that survives restarts.\n" +
			"ORIGIN is the node that made the change, preceded by the client's name if there is one. A value that does not fit is\n" +
			"followed by a line diff. The command groups bursts of changes, and prints the 'meshkv undo' command for the newest and\n" +
			"the largest. If the history has a gap, it lists what it has, and fails.\n\n" +
			"Without --since, print the history of one key, newest first.\n\n" +
			"In an eventual keyspace, this is the history at the target node. The node forgets who deleted a value after a minute, and\n" +
			"old values after a restart or after 65,536 changes to the keyspace. If no client watches the keyspace at this node,\n" +
			"it may forget them after 4,096 changes. For current values it always knows which node wrote them and when.\n" +
			"LAG is the time that a write took to reach the target node, measured with both nodes' clocks.\n\n" +
			"In a strong keyspace, it lists the key's versions back to its creation or to the last compaction.\n" +
			"For a deleted key, pass --revision with a revision at which the key existed.",
		Example: "  meshkv history config/greeting --limit 5\n  meshkv history config/ --since 10m",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case limit < 0:
				return usererr.Usagef("--limit %d: use a positive number, or 0 for no limit", limit)
			case since.Moment != nil && cmd.Flags().Changed("revision"):
				return usererr.Usagef("--since does not work with --revision")
			case since.Moment != nil:
				return a.printChangesSince(cmd.Context(), args[0], *since.Moment, limit)
			}
			keyspace, key, err := keypath.Parse(args[0])
			if keypath.CheckKeyspace(strings.TrimSuffix(args[0], "/")) == nil && err != nil {
				return usererr.WithFix(err, "for a whole keyspace, add --since, as in --since 1h")
			} else if err != nil {
				return err
			}
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				if !cmd.Flags().Changed("revision") {
					h, err := c.History(ctx, keyspace, key, &client.HistoryOptions{Limit: limit})
					if !errors.Is(err, client.ErrNeedsEventual) {
						return a.printEventualHistory(h, err)
					}
				}
				s, err := c.Strong(ctx, keyspace)
				if err != nil {
					return fmt.Errorf("open keyspace %s: %w", keyspace, err)
				}
				return a.printStrongHistory(ctx, s, key, revision, limit)
			})
		},
	}
	cmd.Flags().IntVar(&limit, "limit", 0, "print at most this many entries (default: 100 events in an eventual keyspace, all versions in a strong keyspace, all changes with --since)")
	cmd.Flags().Var(&since, "since", "list the changes after this time: "+momentUsage)
	disableEnv(cmd, "since")
	cmd.Flags().Uint64Var(&revision, "revision", 0, "start with the version at this revision (strong keyspaces only)")
	return a.clientFlags(cmd)
}

// printStrongHistory prints the versions of a key in a strong keyspace, newest first,
// with one linearizable read per version. Past revisions are immutable, so the reads
// need not be atomic.
func (a *app) printStrongHistory(ctx context.Context, s client.Strong, key string, revision uint64, limit int) error {
	return a.buffered(func(w *bufio.Writer) error {
		var t *display.Table
		if a.output == formatTable {
			t = display.NewTable(w)
			defer t.Flush()
		}
		var newer []byte
		for n := 1; ; n++ {
			e, err := versionAt(ctx, s, key, revision)
			switch {
			case n > 1 && errors.Is(err, client.ErrCompacted):
				fmt.Fprintf(a.stderr, "meshkv: versions before %d were compacted\n", revision+1)
				return nil
			case errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining):
				return &usererr.Error{
					Text:  fmt.Sprintf("history: the key does not exist; if it was deleted, pass --since 1h, or --revision with a revision at which it existed: %v", client.ErrNotFound),
					Cause: client.ErrNotFound,
				}
			case err != nil:
				return fmt.Errorf("history: %w", err)
			}
			if n == 1 && t != nil {
				t.Row("VERSION", "PUTS", "VALUE", "MODIFIED", "SESSION")
			} else if t != nil {
				t.Continue(2, display.Diff(e.Value, newer))
			}
			newer = e.Value
			if err := a.printVersionOf(w, t, e); err != nil {
				return err
			}
			if e.Mod == e.Create || n == limit {
				return nil
			}
			revision = e.Mod - 1
		}
	})
}

// versionAt reads a key at a revision, or at the latest one if revision is 0.
func versionAt(ctx context.Context, s client.Strong, key string, revision uint64) (client.StrongEntry, error) {
	result, err := s.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Get: &client.TxnGet{Key: key, Revision: revision}}}})
	switch {
	case err != nil:
		return client.StrongEntry{}, err
	case len(result.Results) != 1 || len(result.Results[0].Entries) != 1:
		return client.StrongEntry{}, client.ErrNotFound
	}
	return result.Results[0].Entries[0], nil
}

func (a *app) printVersionOf(w io.Writer, t *display.Table, e client.StrongEntry) (err error) {
	switch a.output {
	case formatJSON:
		return display.WriteJSON(w, e)
	case formatRaw:
		_, err = fmt.Fprintf(w, "%d\t%s\n", e.Mod, display.Printable(string(e.Value)))
		return err
	}
	session := ""
	if e.Session != 0 {
		session = e.Session.String()
	}
	t.Row(strconv.FormatUint(e.Mod, 10), strconv.FormatUint(e.Version, 10), display.Shorten(e.Value), display.Timestamp(modified(e)), session)
	return nil
}

func modified(e client.StrongEntry) time.Time {
	if e.ModifiedMillis == 0 {
		return time.Time{}
	}
	return time.UnixMilli(e.ModifiedMillis)
}
