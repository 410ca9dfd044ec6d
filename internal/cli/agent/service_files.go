package agent

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/endpoint/consul"
	"github.com/meshkv/meshkv/internal/services"
)

// atStart is the argument of readServiceFiles for an agent that is starting.
var atStart = consul.FileOptions{
	SkipForeignHCL: func(string) bool { return true },
	SkipMisspelled: func(consul.FileKey) bool { return true },
}

// readServiceFiles parses the files that --service-files names. The options say what it may skip.
func (s *Settings) readServiceFiles(scripts *scriptRunner, o consul.FileOptions) (*consul.Definitions, error) {
	if s.ScriptChecks {
		o.NewScript = scripts.newCommand
	}
	o.Bridged = s.ConsulBridge.Addr != ""
	d, err := consul.ReadDefinitions(s.ServiceFiles, o)
	return d, serviceFileError(err)
}

// InputFiles returns the files and directories outside its data directory that the agent reads.
// config is the path of the configuration file. Paths that are not set are empty.
func (s *Settings) InputFiles(config string) []string {
	paths := []string{config, s.Authority, s.ConsulBridge.TokenFile}
	for _, path := range s.ServiceFiles {
		files, _ := consul.DefinitionFiles(path) // Check reports the error
		paths = append(append(paths, path), files...)
	}
	return slices.Compact(paths) // DefinitionFiles repeats a path that is a file
}

// CheckServiceFiles returns an error that any reload would find in the service files. Only the
// agent knows which malformed files it may skip.
func (s *Settings) CheckServiceFiles() error {
	_, err := s.readServiceFiles(new(scriptRunner), atStart)
	return err
}

// checkDeclarations returns the error with which an agent that starts would reject d. If the
// registered services are unreadable, it returns a warning instead.
func (s *Settings) checkDeclarations(d *consul.Definitions) (warnings []string, err error) {
	var dir string
	if s.Durability != "memory" && s.DataDir != "" {
		dir = filepath.Join(s.DataDir, services.DirName)
	}
	if err = d.Check(dir); errors.Is(err, fs.ErrPermission) {
		return []string{"did not compare --service-files with the registered services: " + err.Error()}, nil
	}
	return nil, serviceFileError(err)
}

func serviceFileError(err error) error {
	if err == nil {
		return nil
	}
	return usererr.Usagef("--service-files: %w", err)
}

func (a *Agent) logFileWarnings(d *consul.Definitions) {
	for _, warning := range d.Warnings {
		a.log.Warn(warning)
	}
}

// declareAtStart registers the services and checks from files. With a bridge, it leaves those
// that have not moved from Consul yet to a.handovers.
func (a *Agent) declareAtStart(d *consul.Definitions) (err error) {
	a.logFileWarnings(d)
	bridge := a.node.ServiceBridge()
	if a.settings.ConsulBridge.Addr != "" {
		a.handovers, err = bridge.StartHandovers(&d.Declarations)
	} else if _, err = a.node.DeclareServices(&d.Declarations); err == nil {
		bridge.ForgetHandovers()
	}
	return serviceFileError(err)
}

// reloadServiceFiles applies the service files at the given paths, and returns their warnings.
// It skips only what the agent has skipped since its start, because anything else may have had
// definitions before it was damaged.
func (a *Agent) reloadServiceFiles(ctx context.Context, paths []string) (changed bool, warnings []string, err error) {
	s := Settings{ServiceFiles: paths, ScriptChecks: a.settings.ScriptChecks, ConsulBridge: a.settings.ConsulBridge}
	d, err := s.readServiceFiles(&a.scripts, consul.FileOptions{
		SkipForeignHCL: func(path string) bool { return a.skippedFiles[path] },
		SkipMisspelled: func(key consul.FileKey) bool { return a.misspelled[key] },
	})
	if err != nil {
		return false, nil, err
	}
	a.logFileWarnings(d)
	if a.handovers != nil {
		changed, err = a.handovers.Reload(ctx, &d.Declarations)
	} else {
		changed, err = a.node.DeclareServices(&d.Declarations)
	}
	if err != nil && ctx.Err() != nil {
		return changed, nil, errors.New("the agent is stopping")
	}
	if err == nil || changed {
		a.misspelled = d.Misspelled
		maps.DeleteFunc(a.skippedFiles, func(path string, _ bool) bool { return d.Defining[path] })
	}
	return changed, d.Warnings, serviceFileError(err)
}
