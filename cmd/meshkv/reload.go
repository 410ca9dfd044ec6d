package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/cli/remote"
)

func (a *app) reloadCommand() *cobra.Command {
	var level string
	cmd := &cobra.Command{
		Use:   "reload [--log-level L]",
		Short: "Reload an agent's configuration file, or set its log level",
		Long: "Make the target agent reload its --config file, like SIGHUP. The log level and the memory limit\n" +
			"apply immediately; settings that require a restart are listed. An invalid file changes nothing. With --log-level, only the\n" +
			"level is set, until the next reload or restart.",
		Example: "  meshkv reload\n  meshkv reload --log-level debug",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				done, err := c.(remote.Inspector).Reload(ctx, level)
				if err != nil {
					return fmt.Errorf("reload: %w", err)
				}
				text := "the log level is " + done.LogLevel
				if len(done.Changed) > 0 {
					text += "; changed: " + strings.Join(done.Changed, ", ")
				}
				if len(done.Restart) > 0 {
					text += "; these require a restart: " + strings.Join(done.Restart, ", ")
				}
				return a.printDone(done, strings.Join(done.Restart, ","), text)
			})
		},
	}
	cmd.Flags().StringVar(&level, "log-level", "", "set the log level instead of reloading the file: debug, info, warn or error")
	disableEnv(cmd, "log-level")
	return a.clientFlags(cmd)
}
