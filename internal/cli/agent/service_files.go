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
func (s *Settings) readServiceFiles(o consul.FileOptions) (*consul.Definitions, error) {
	if s.ScriptChecks {
		o.NewScript = newCommand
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
	_, err := s.readServiceFiles(atStart)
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

// declareServices registers the services and checks from files in place of those that were
// read before, and reports whether they differ. It leaves the withheld ones to the bridge.
func (a *Agent) declareServices(d *consul.Definitions, withheld []services.Handover) (changed bool, err error) {
	for _, warning := range d.Warnings {
		a.log.Warn(warning)
	}
	changed, err = a.node.DeclareServices(d.Without(withheld))
	return changed, serviceFileError(err)
}

const (
	handoverSubject = "service-files"
	changesAnswers  = "the move from Consul would change what clients get: "
)

// declareAtStart declares the services from files, except for those that the bridge has published until
// the restart. It reports whether there are any, which finishHandovers must then declare.
func (a *Agent) declareAtStart(d *consul.Definitions) (unfinished bool, err error) {
	var withheld []services.Handover
	if a.settings.ConsulBridge.Addr != "" {
		if withheld, err = a.node.ServiceBridge().HandoversAtStart(&d.Declarations); err != nil {
			return false, serviceFileError(err)
		}
	}
	_, err = a.declareServices(d, withheld)
	return len(withheld) > 0, err
}

// finishHandovers declares the remaining services once the bridge runs. Those that a reload would reject
// stay bridged, because a failure to start would take all services of the host away from clients.
func (a *Agent) finishHandovers(ctx context.Context, d *consul.Definitions) error {
	bridge := a.node.ServiceBridge()
	obstacles := bridge.Obstacles(ctx, &d.Declarations)
	if len(obstacles) > 0 {
		bridge.Report(handoverSubject, "this node does not use all its service files, because "+changesAnswers+obstacles.String(), "correct that, and run 'meshkv reload'")
	}
	_, err := a.node.DeclareServices(d.Without(slices.Collect(maps.Keys(obstacles))))
	return serviceFileError(err)
}

// reloadServiceFiles applies the service files at the given paths, and returns their warnings.
// It skips only what the agent has skipped since its start, because anything else may have had
// definitions before it was damaged.
func (a *Agent) reloadServiceFiles(paths []string) (changed bool, warnings []string, err error) {
	s := Settings{ServiceFiles: paths, ScriptChecks: a.settings.ScriptChecks, ConsulBridge: a.settings.ConsulBridge}
	d, err := s.readServiceFiles(consul.FileOptions{
		SkipForeignHCL: func(path string) bool { return a.skippedFiles[path] },
		SkipMisspelled: func(key consul.FileKey) bool { return a.misspelled[key] },
	})
	if err != nil {
		return false, nil, err
	}
	if obstacles := a.node.ServiceBridge().Obstacles(context.Background(), &d.Declarations); len(obstacles) > 0 {
		return false, nil, serviceFileError(errors.New(changesAnswers + obstacles.String()))
	}
	changed, err = a.declareServices(d, nil)
	if err == nil {
		a.node.ServiceBridge().Report(handoverSubject, "", "")
	}
	if err == nil || changed {
		a.misspelled = d.Misspelled
		maps.DeleteFunc(a.skippedFiles, func(path string, _ bool) bool { return d.Defining[path] })
	}
	return changed, d.Warnings, err
}
