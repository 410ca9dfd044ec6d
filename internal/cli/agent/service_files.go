package agent

import (
	"context"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/supervisor"
	"github.com/meshkv/meshkv/internal/endpoint/consul"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/services"
)

// A command is the program of a script check, and its arguments.
type command []string

func newCommand(args []string) services.Script { return command(args) }

// Run implements services.Script.
func (c command) Run(ctx context.Context) (int, string, error) {
	return supervisor.Capture(ctx, c, services.MaxScriptOutput)
}

// readServiceFiles parses the files that --service-files names. An agent that is starting
// skips a malformed HCL file without definitions. A reload must not, because the file may
// have had some before it was damaged.
func (s *Settings) readServiceFiles(starting bool) (*consul.Definitions, error) {
	o := consul.FileOptions{SkipForeignHCL: starting}
	if s.ScriptChecks {
		o.NewScript = newCommand
	}
	d, err := consul.ReadDefinitions(s.ServiceFiles, o)
	return d, serviceFileError(err)
}

// CheckServiceFiles returns the error that a reload would find in the service files.
func (s *Settings) CheckServiceFiles() error {
	_, err := s.readServiceFiles(false)
	return err
}

func serviceFileError(err error) error {
	if err == nil {
		return nil
	}
	return usererr.Usagef("--service-files: %s", display.OneLine(err.Error()))
}

// declareServices registers the services and checks from files in place of those that were
// read before, and reports whether they differ.
func (a *Agent) declareServices(d *consul.Definitions) (changed bool, err error) {
	for _, warning := range d.Warnings {
		a.log.Warn(warning)
	}
	changed, err = a.node.DeclareServices(&d.Declarations)
	return changed, serviceFileError(err)
}

// reloadServiceFiles applies the service files at the given paths, and returns their warnings.
func (a *Agent) reloadServiceFiles(paths []string) (changed bool, warnings []string, err error) {
	s := Settings{ServiceFiles: paths, ScriptChecks: a.settings.ScriptChecks}
	d, err := s.readServiceFiles(false)
	if err != nil {
		return false, nil, err
	}
	changed, err = a.declareServices(d)
	return changed, d.Warnings, err
}
