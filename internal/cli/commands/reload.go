package commands

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/advice"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) reloadCommand() *cobra.Command {
	var (
		level, config string
		pid           int
	)
	cmd := &cobra.Command{
		Use:   "reload [--log-level L]",
		Short: "Reload an agent's configuration and service files, or set its log level",
		Long: "Make the target agent reload its --config file and its --service-files, like SIGHUP. Services, the log level and the memory limit\n" +
			"apply immediately; settings that require a restart are listed. An invalid file changes nothing. With --log-level, only the\n" +
			"level is set, until the next reload or restart.",
		Example: "  meshkv reload\n  meshkv reload --log-level debug",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if (pid > 0) != (config != "") || pid < 0 || pid > 0 && level != "" {
				return usererr.Usagef("use --config FILE and --pid PID together, and without --log-level")
			}
			settings, err := agent.ReadSettings(config)
			if err != nil {
				return fmt.Errorf("not reloaded; the settings are unchanged: %w", err)
			}
			err = a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				done, err := c.(remote.Inspector).Reload(ctx, level)
				if err != nil {
					return fmt.Errorf("reload: %w", err)
				}
				for _, warning := range done.Warnings {
					fmt.Fprintf(a.stderr, "warning: %s\n", display.OneLine(warning))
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
			if pid > 0 && (errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrDenied)) {
				settings.ScriptChecks = true // a flag or a variable may have enabled them
				if err := settings.CheckServiceFiles(); err != nil {
					return fmt.Errorf("not reloaded; the settings are unchanged: %s", advice.Line(err, advice.Invocation{})) // not %w: this is no usage error
				}
				return a.reloadBySignal(pid, err)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&level, "log-level", "", "set the log level instead of reloading the file: debug, info, warn or error")
	cmd.Flags().StringVar(&config, "config", "", "with --pid: the agent's configuration file, which is validated first")
	cmd.Flags().IntVar(&pid, "pid", 0, "for service managers: send SIGHUP to this process if the agent's API is off or out of reach")
	disableEnv(cmd, "log-level", "config", "pid")
	return a.clientFlags(cmd)
}

// reloadBySignal reloads an agent whose API has failed with the error cause. The agent
// then reports the result only in its log.
func (a *app) reloadBySignal(pid int, cause error) error {
	p, err := os.FindProcess(pid)
	if err == nil {
		err = p.Signal(syscall.SIGHUP)
	}
	if err != nil {
		return fmt.Errorf("reload: send SIGHUP to process %d: %w", pid, err)
	}
	fmt.Fprintf(a.stderr, "sent SIGHUP, because the agent's API is out of reach (%s); the agent's log has the result\n", display.OneLine(cause.Error()))
	return nil
}
