package commands

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/overview"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// statusInterval is the refresh interval of "status --watch".
const statusInterval = 2 * time.Second

func (a *app) statusCommand() *cobra.Command {
	var watch bool
	cmd := &cobra.Command{
		Use:   "status [--watch]",
		Short: "Show a node's readiness, warnings, keyspaces, lag and storage",
		Long: "Describe the node: its readiness, keyspaces, links, lag and storage, and how many more servers the cluster\n" +
			"can lose. With --watch, refresh every 2 s until interrupted. On a terminal, the system keyspaces are folded\n" +
			"into one line, unless one needs attention.",
		Example: "  meshkv status\n  meshkv status --watch",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !watch {
				return a.status(cmd.Context(), "")
			}
			ticker := time.NewTicker(statusInterval)
			defer ticker.Stop()
			clear := ""
			if isTerminal(a.stdout) && a.output == formatTable {
				clear = "\x1b[H\x1b[2J"
			}
			for {
				if err := a.status(cmd.Context(), clear); err != nil {
					return err
				}
				select {
				case <-cmd.Context().Done():
					return context.Cause(cmd.Context())
				case <-ticker.C:
				}
			}
		},
	}
	cmd.Flags().BoolVar(&watch, "watch", false, "refresh every 2 s")
	return a.clientFlags(cmd)
}

// status prints the node's status once. In table format it first prints prefix, which
// --watch sets to the escape sequence that clears the screen.
func (a *app) status(ctx context.Context, prefix string) error {
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		st, err := c.Status(ctx)
		if err != nil {
			return fmt.Errorf("status: %w", err)
		}
		switch a.output {
		case formatJSON:
			return a.printJSON(st)
		case formatRaw:
			_, err := fmt.Fprintln(a.stdout, display.Readiness(st))
			return err
		}
		var members []client.Member
		if overview.NeedsMembers(st) {
			members = membersOf(ctx, c)
		}
		var page bytes.Buffer // written at once, so that a terminal does not flicker
		page.WriteString(prefix)
		if err := overview.WriteStatus(&page, st, members, time.Now(), isTerminal(a.stdout)); err != nil {
			return err
		}
		_, err = a.stdout.Write(page.Bytes())
		return err
	})
}
