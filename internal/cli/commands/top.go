package commands

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/cli/overview"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// topNodesPerInterval is how many nodes "top" polls per default interval. It polls more
// nodes less often, so that its load on the cluster does not grow with the cluster.
const topNodesPerInterval = 100

func (a *app) topCommand() *cobra.Command {
	var filter memberFilter
	every := 2 * time.Second
	cmd := &cobra.Command{
		Use:   "top [--every D] [--filter PATTERNS]",
		Short: "Show live request rates, latency and lag for all nodes",
		Long: "Show the live activity of all nodes until you press q: request rate and latency, writes, lag, keyspaces,\n" +
			"members and warnings. Without a terminal, print one line per interval.",
		Example: "  meshkv top\n  meshkv top --every 10s -o json",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if every < 100*time.Millisecond {
				return usererr.Usagef("--every %v: 100ms is the shortest interval", every)
			}
			interval := func(nodes int) time.Duration {
				if cmd.Flags().Changed("every") {
					return every
				}
				return max(every, every*time.Duration(nodes)/topNodesPerInterval)
			}
			if !a.isLiveView() {
				return a.top(cmd.Context(), interval, filter)
			}
			ctx, cancel := context.WithCancelCause(cmd.Context())
			defer cancel(nil)
			defer a.watchKeyboard(cancel)()
			err := a.top(ctx, interval, filter)
			switch cause := context.Cause(ctx); {
			case errors.Is(cause, errQuit):
				return nil
			case cause != nil:
				return cause
			}
			return err
		},
	}
	cmd.Flags().DurationVar(&every, "every", every, "refresh interval; if unset, it grows in proportion to the number of nodes above 100")
	filter.addFlag(cmd, "poll")
	return a.clientFlags(cmd)
}

// isLiveView reports whether "top" redraws a page, rather than printing a line per interval.
func (a *app) isLiveView() bool { return isTerminal(a.stdout) && a.output == formatTable }

// top polls the nodes that match the filter, and prints the activity between consecutive
// polls. The function interval returns the time between polls of a given number of nodes.
func (a *app) top(ctx context.Context, interval func(nodes int) time.Duration, filter memberFilter) error {
	poll := func() (*doctor.Survey, time.Time, error) {
		queryCtx, cancel := a.deadline(ctx)
		defer cancel()
		e, err := doctor.CollectStatus(queryCtx, a.dialer(), filter.matches)
		return e, time.Now(), err
	}
	before, then, err := poll()
	if err != nil {
		return err
	}
	if len(before.Nodes) == 0 && len(filter) > 0 {
		a.note("--filter matches no member; 'meshkv members' lists them")
	}
	live := a.isLiveView()
	tick := time.NewTicker(interval(1)) // show the first page early
	defer tick.Stop()
	for first := true; ; first = false {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
		tick.Reset(interval(len(before.Nodes)))
		e, now, err := poll()
		if err != nil {
			return err
		}
		l := overview.ActivityOf(before, e, now.Sub(then))
		before, then = e, now
		_ = a.withNode(ctx, func(ctx context.Context, c remote.Node) error { // if the node is down, the next poll reports it
			infos, err := c.Keyspaces(ctx)
			l.SetStrongSizes(infos)
			return err
		})
		switch {
		case live:
			width, height := 80, 24
			if f, ok := a.stdout.(*os.File); ok {
				if w, h, err := term.GetSize(int(f.Fd())); err == nil && w > 0 && h > 0 {
					width, height = w, h
				}
			}
			start := "\x1b[H"
			if first {
				start = "\x1b[2J\x1b[H"
			}
			page := strings.ReplaceAll(l.Page(now, width, height), "\n", "\x1b[K\r\n") // overwrite the previous page instead of clearing it, to avoid flicker
			_, err = fmt.Fprint(a.stdout, start+page+"\x1b[J")
		case a.output == formatJSON:
			err = a.printJSON(l)
		default:
			_, err = fmt.Fprintln(a.stdout, now.Format(time.TimeOnly)+" "+l.Line())
		}
		if err != nil {
			return err
		}
	}
}
