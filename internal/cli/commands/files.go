package commands

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

const filesTimeoutUsage = "give up if the node does not answer a request within this time; 0 never gives up"

func (a *app) filesCommand() *cobra.Command {
	return parentCommand("files", "Distribute a directory to every host",
		a.filesPushCommand(), a.filesSyncCommand(), a.filesStatusCommand(), a.filesHistoryCommand(), a.filesRollbackCommand(),
		filesPruneCommand(a), filesEraseCommand(a))
}

// withFiles calls fn with the published directory KS/NAME. --timeout limits each request.
func (a *app) withFiles(ctx context.Context, arg string, fn func(*files.Store, remote.Node) error) error {
	addr, err := files.ParseAddress(arg)
	if err != nil {
		return err
	}
	dialing, cancel := a.deadline(ctx)
	defer cancel()
	c, err := a.dialer().Connect(dialing)
	if err != nil {
		return err
	}
	defer c.Close()
	cluster, ok := c.(files.Cluster)
	if !ok {
		return fmt.Errorf("the connection to %s has no service catalog", a.addr)
	}
	store, err := files.Open(ctx, cluster, addr, cmp.Or(a.timeout, remote.NoTimeout))
	if err != nil {
		return err
	}
	return fn(store, c)
}

func isFilesAddress(arg string) bool {
	_, err := files.ParseAddress(arg)
	return err == nil
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// swappedArgs returns the error for a command that has received its two arguments in reverse order.
func swappedArgs(cmd *cobra.Command, args []string) error {
	return usererr.Usagef("the arguments are in the wrong order; the source comes first: %s %s %s",
		cmd.CommandPath(), display.ShellQuote(args[1]), display.ShellQuote(args[0]))
}

// filesReportCommand completes a command that prints the records of a directory.
func (a *app) filesReportCommand(cmd *cobra.Command, print func(w *bufio.Writer, snap files.Snapshot) error) *cobra.Command {
	cmd.Args = exactArgs("KS/NAME")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.withFiles(cmd.Context(), args[0], func(store *files.Store, _ remote.Node) error {
			snap, err := store.Snapshot(cmd.Context())
			switch {
			case err != nil:
				return err
			case snap.Unreadable != nil:
				fmt.Fprintln(a.stderr, "meshkv: "+display.OneLine(snap.Unreadable.Error()))
			case len(snap.Pushes) == 0 && len(snap.Hosts) == 0:
				return usererr.Advised(&usererr.Error{Text: args[0] + " has no push and no host; check its name, or run 'meshkv files push DIR " + args[0] + "' to publish a directory", Cause: client.ErrNotFound})
			}
			return a.buffered(func(w *bufio.Writer) error { return print(w, snap) })
		})
	}
	return a.clientFlags(cmd)
}

type filesHostJSON struct {
	Host   string         `json:"host"`
	Push   string         `json:"push"`
	State  plan.Condition `json:"state"`
	Detail string         `json:"detail,omitempty"`
}

func (a *app) filesStatusCommand() *cobra.Command {
	return a.filesReportCommand(&cobra.Command{
		Use:   "status KS/NAME",
		Short: "Show which host runs which push, and why not",
		Long: "Show which push each host runs. The state of a host is ok, pending, verifying, waiting, modified, failed or unreachable.\n\n" +
			"-o json prints one line per host, with the fields host, push, state and detail.",
		Example: "  meshkv files status deploy/nginx",
	}, func(w *bufio.Writer, snap files.Snapshot) error {
		now := time.Now()
		var rows []filesHostJSON
		for _, h := range snap.Hosts {
			state, detail := h.Describe(snap.Pushes, now)
			rows = append(rows, filesHostJSON{h.Name, h.Live, state, detail})
		}
		if a.output == formatTable {
			current, _ := snap.Pushes.Current()
			fmt.Fprintln(w, "current push:", cmp.Or(current.ID, "none"))
			if len(snap.Pushes) > 0 && snap.Pushes[0].ID != current.ID {
				fmt.Fprintf(w, "newest push: %s, %s\n", snap.Pushes[0].ID, snap.Pushes[0].StateAt(now))
			}
		}
		return printFilesRows(a, w, rows, []string{"HOST", "PUSH", "STATE", "DETAIL"}, func(r filesHostJSON) []string {
			return []string{r.Host, cmp.Or(r.Push, "-"), string(r.State), cmp.Or(r.Detail, "-")}
		})
	})
}

type filesPushJSON struct {
	Push    string     `json:"push"`
	Time    time.Time  `json:"time"`
	Node    string     `json:"node"`
	Files   int        `json:"files"`
	Bytes   int64      `json:"bytes"`
	State   plan.State `json:"state"`
	Reason  string     `json:"reason,omitempty"`
	Failure string     `json:"failure,omitempty"`
}

func (a *app) filesHistoryCommand() *cobra.Command {
	return a.filesReportCommand(&cobra.Command{
		Use:   "history KS/NAME",
		Short: "List the pushes of a directory",
		Long: "List the retained pushes, newest first. The state of a push is complete, staged, withdrawn or abandoned.\n" +
			"Complete means released to all hosts. A failure on a host is shown for as long as that host reports it.\n\n" +
			"-o json prints one line per push, with the fields push, time, node, files, bytes, state, reason and failure.",
		Example: "  meshkv files history deploy/nginx",
	}, func(w *bufio.Writer, snap files.Snapshot) error {
		var rows []filesPushJSON
		for _, p := range snap.Pushes {
			rows = append(rows, filesPushJSON{p.ID, time.UnixMilli(p.TimeMs).UTC(), p.Node, p.Files, p.Bytes, p.StateAt(time.Now()), p.Reason, snap.DescribeFailure(p.ID)})
		}
		return printFilesRows(a, w, rows, []string{"PUSH", "TIME", "NODE", "FILES", "SIZE", "STATE", "REASON"}, func(r filesPushJSON) []string {
			return []string{r.Push, display.Timestamp(r.Time), r.Node, display.Int(r.Files), display.Size(r.Bytes), string(r.State), cmp.Or(r.Reason, r.Failure, "-")}
		})
	})
}

// printFilesRows prints rows as a table, as JSON lines, or as tab-separated cells.
func printFilesRows[R any](a *app, w *bufio.Writer, rows []R, header []string, cellsOf func(R) []string) error {
	var table *display.Table
	if a.output == formatTable {
		table = display.NewTable(w, header...)
	}
	for _, row := range rows {
		cells := cellsOf(row)
		for i := range cells {
			cells[i] = display.Printable(display.OneLine(cells[i]))
		}
		switch a.output {
		case formatTable:
			table.Row(cells...)
		case formatRaw:
			fmt.Fprintln(w, strings.Join(cells, "\t"))
		default:
			if err := display.WriteJSON(w, row); err != nil {
				return err
			}
		}
	}
	if table == nil {
		return nil
	}
	return table.Flush()
}
