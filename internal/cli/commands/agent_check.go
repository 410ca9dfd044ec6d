package commands

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/advice"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/format/display"
)

// checkAgent runs "agent --check". It prints all errors in the environment, the
// configuration file and the settings.
func (a *app) checkAgent(cmd *cobra.Command, config string, s *agent.Settings) error {
	errs := a.envErrors
	if config != "" {
		errs = append(errs, agent.ApplyConfigFile(config, cmd.Flags())...)
	}
	warnings, invalid := agent.Check(cmd.Context(), a.agentOptions(cmd, *s), config)
	for _, warning := range warnings {
		fmt.Fprintln(a.stderr, "warning:", advice.Redact(warning))
	}
	var unit packaged.Unit
	if path, err := filepath.Abs(config); err == nil && config != "" && path == a.service.Config {
		if unit, err = a.service.Unit(cmd.Context()); err != nil {
			fmt.Fprintln(a.stderr, "warning: cannot check the settings against the sandbox of meshkv.service:", err)
		} else if unit != nil {
			invalid = append(invalid, agent.CheckUnit(*s, unit)...)
		}
	}
	dataDir := cmp.Or(s.DataDir, a.dataDir)
	if s.Durability == "memory" {
		dataDir = ""
	}
	unreadable, fatal := agent.CheckReadable(s.InputFiles(config), dataDir, unit)
	for _, err := range unreadable {
		if fatal {
			invalid = append(invalid, err)
		} else {
			fmt.Fprintln(a.stderr, "warning:", err)
		}
	}
	return a.printCheckErrors(append(errs, invalid...))
}

// printCheckErrors prints each distinct error on its own line. If there are any, it
// returns an error that only sets the exit code.
func (a *app) printCheckErrors(errs []error) error {
	texts := []string{}
	for _, err := range errs {
		if text := advice.Redact(display.OneLine(err.Error())); !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
	}
	if a.output == formatJSON {
		if err := a.printJSON(map[string]any{"mistakes": texts}); err != nil {
			return err
		}
	} else {
		for _, text := range texts {
			fmt.Fprintln(a.stdout, text)
		}
		if len(texts) == 0 && a.output == formatTable {
			fmt.Fprintln(a.stdout, "the agent can start with these settings")
		}
	}
	if len(texts) > 0 {
		return errors.Join(errSilent, usererr.Usagef("%d errors", len(texts)))
	}
	return nil
}
