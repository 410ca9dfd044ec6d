package agent

import (
	"context"
	"maps"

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

// anyFile is the argument of readServiceFiles for an agent that is starting.
func anyFile(string) bool { return true }

// readServiceFiles parses the files that --service-files names. It skips a malformed HCL file
// without definitions if maySkip allows that.
func (s *Settings) readServiceFiles(maySkip func(path string) bool) (*consul.Definitions, error) {
	o := consul.FileOptions{SkipForeignHCL: maySkip}
	if s.ScriptChecks {
		o.NewScript = newCommand
	}
	d, err := consul.ReadDefinitions(s.ServiceFiles, o)
	return d, serviceFileError(err)
}

// CheckServiceFiles returns an error that any reload would find in the service files. Only the
// agent knows which malformed files it may skip.
func (s *Settings) CheckServiceFiles() error {
	_, err := s.readServiceFiles(anyFile)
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
// It skips only the malformed files in a.skippedFiles, because any other may have had definitions
// before it was damaged.
func (a *Agent) reloadServiceFiles(paths []string) (changed bool, warnings []string, err error) {
	s := Settings{ServiceFiles: paths, ScriptChecks: a.settings.ScriptChecks}
	d, err := s.readServiceFiles(func(path string) bool { return a.skippedFiles[path] })
	if err != nil {
		return false, nil, err
	}
	changed, err = a.declareServices(d)
	if err == nil || changed {
		maps.DeleteFunc(a.skippedFiles, func(path string, _ bool) bool { return d.Defining[path] })
	}
	return changed, d.Warnings, err
}
