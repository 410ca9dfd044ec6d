package commands

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/cli/advice"
	"github.com/meshkv/meshkv/internal/format/display"
)

// note prints remarks about a command's effect on stderr, and skips empty ones. The section "Safety"
// of docs/reference/cli.md says when a command must do so.
func (a *app) note(notes ...string) {
	if a.showToken { // the caller reads the consistency token from stderr
		return
	}
	for _, text := range notes {
		if text != "" {
			fmt.Fprintln(a.stderr, "meshkv: "+display.Printable(advice.Redact(text)))
		}
	}
}

// yesFlag adds the flag --yes, which skips the command's confirmation.
func yesFlag(cmd *cobra.Command, yes *bool) {
	cmd.Flags().BoolVar(yes, "yes", false, yesUsage)
	disableEnv(cmd, "yes")
}

// confirmOnTerminal shows warning, and requires the user to type word. It asks nothing if yes is true
// or stdin is not a terminal.
func (a *app) confirmOnTerminal(ctx context.Context, yes bool, warning, word string) error {
	if yes || !a.interactive {
		return nil
	}
	fmt.Fprintf(a.stderr, "%s\nType %q to confirm: ", display.Printable(warning), word)
	return confirm(ctx, a.stdin, word)
}
