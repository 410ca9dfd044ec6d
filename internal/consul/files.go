package consul

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/kvfile"
	"github.com/meshkv/meshkv/internal/services"
)

// maxDefinitionFile limits the size of a service file.
const maxDefinitionFile = 16 << 20

// Definitions are the services and checks that a set of service files defines.
type Definitions struct {
	// Warnings describe the parts of the files that were skipped.
	Warnings []string

	services []fromFile[serviceDefinition]
	checks   []fromFile[checkDefinition]
}

// A fromFile is a definition and the path of its file.
type fromFile[T any] struct {
	path       string
	definition T
}

// ReadDefinitions reads service files in Consul's JSON format. Each path is a file, or a
// directory whose .json files are read.
func ReadDefinitions(paths []string) (*Definitions, error) {
	d := new(Definitions)
	for _, path := range paths {
		files, err := definitionFiles(path)
		if err != nil {
			return nil, err
		}
		for _, file := range files {
			if err := d.read(file); err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}
		}
	}
	definedIn := make(map[string]string)
	for _, s := range d.services {
		id := cmp.Or(s.definition.ID, s.definition.Name)
		if first, twice := definedIn[id]; twice {
			return nil, fmt.Errorf("%s: the service ID %q is already defined in %s; give each instance its own id", s.path, id, first)
		}
		definedIn[id] = s.path
	}
	return d, nil
}

// definitionFiles returns path if it is a file, or else the files in it that Consul
// would read.
func definitionFiles(path string) ([]string, error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return []string{path}, err
	}
	entries, err := os.ReadDir(path)
	var files []string
	for _, e := range entries {
		if ext := strings.ToLower(filepath.Ext(e.Name())); (ext == ".json" || ext == ".hcl") && !e.IsDir() && !strings.HasPrefix(e.Name(), ".") {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}
	return files, err
}

// read adds the definitions of one file.
func (d *Definitions) read(path string) error {
	if strings.EqualFold(filepath.Ext(path), ".hcl") {
		return errors.New("meshkv does not read HCL; convert the file to JSON, or move it away if it defines no services")
	}
	text, err := readText(path)
	if err != nil {
		return err
	}
	object := json.RawMessage("null")
	if err := decodeJSON(text, &object); err != nil {
		return err
	}
	var (
		service     *serviceDefinition
		serviceList []serviceDefinition
		check       *checkDefinition
		checkList   []checkDefinition
	)
	skipped, err := fields{"service": &service, "services": &serviceList, "check": &check, "checks": &checkList}.decodeKnown(object)
	if err != nil {
		return err
	}
	if service != nil {
		serviceList = append(serviceList, *service)
	}
	if check != nil {
		checkList = append(checkList, *check)
	}
	// A Consul configuration directory also holds the settings of the agent, so they
	// are not an error.
	if len(skipped) > 0 {
		d.Warnings = append(d.Warnings, fmt.Sprintf("%s: skipped %.40q; a service file may have only service, services, check and checks", path, skipped))
	}
	for _, s := range serviceList {
		if err := services.ValidateService(s.Service); err != nil {
			return fmt.Errorf("service %.80q: %w", s.Name, err)
		}
		d.services = append(d.services, fromFile[serviceDefinition]{path, s})
	}
	for _, c := range checkList {
		if err := services.ValidateCheck(c.HealthCheck); err != nil {
			return fmt.Errorf("check %.80q: %w", cmp.Or(c.ID, c.Name), err)
		}
		d.checks = append(d.checks, fromFile[checkDefinition]{path, c})
	}
	return nil
}

// readText returns the contents of a file as UTF-8.
func readText(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, errors.Unwrap(err) // the caller adds the path
	}
	defer f.Close()
	decoded, err := kvfile.OpenText(f)
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(decoded, maxDefinitionFile+1))
	if len(text) > maxDefinitionFile {
		return nil, fmt.Errorf("the file is larger than %d MiB; split it", maxDefinitionFile>>20)
	}
	return text, err
}

// Register registers the definitions at a node. The node does not persist them, so a
// service ends at the first restart after its file is deleted.
func (d *Definitions) Register(ctx context.Context, catalog client.ServiceCatalog) error {
	transient := &client.RegisterOptions{Transient: true}
	for _, s := range d.services {
		if err := catalog.Register(ctx, s.definition.Service, transient); err != nil {
			return fmt.Errorf("%s: service %q: %w", s.path, s.definition.Name, err)
		}
	}
	for _, c := range d.checks {
		if err := catalog.RegisterCheck(ctx, c.definition.serviceID, c.definition.HealthCheck, transient); err != nil {
			return fmt.Errorf("%s: check %q: %w", c.path, cmp.Or(c.definition.ID, c.definition.Name), err)
		}
	}
	return nil
}
