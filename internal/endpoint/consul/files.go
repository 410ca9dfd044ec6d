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
	"regexp"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/kvfile"
	"github.com/meshkv/meshkv/internal/services"
)

// maxDefinitionFile limits the size of a service file.
const maxDefinitionFile = 16 << 20

// hclDefinition matches a line of HCL that may start the definition of a service or a check.
var hclDefinition = regexp.MustCompile(`(?im)^[\s{]*"?(service|check)s?\b`)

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
	d.attachChecks()
	return d, nil
}

// attachChecks moves each separately defined check into the definition of its service.
// A service that was registered before its check would count as healthy in between.
func (d *Definitions) attachChecks() {
	var unattached []fromFile[checkDefinition]
	for _, c := range d.checks {
		i := slices.IndexFunc(d.services, func(s fromFile[serviceDefinition]) bool {
			return cmp.Or(s.definition.ID, s.definition.Name) == c.definition.serviceID
		})
		if i < 0 {
			unattached = append(unattached, c)
			continue
		}
		check, service := c.definition.HealthCheck, &d.services[i].definition
		check.ID = cmp.Or(check.ID, check.Name) // within a service, the default would be service:ID
		service.Checks = append(service.Checks, check)
	}
	d.checks = unattached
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
	text, err := readText(path)
	if err != nil {
		return err
	}
	if strings.EqualFold(filepath.Ext(path), ".hcl") {
		if hclDefinition.Match(text) {
			return errors.New("meshkv does not read HCL, and the file defines a service or a check; convert it to JSON")
		}
		// Consul's packages keep the agent's settings in consul.hcl, beside the service files.
		d.Warnings = append(d.Warnings, path+": skipped, because meshkv does not read HCL")
		return nil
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
	if slices.ContainsFunc(skipped, func(field string) bool { return strings.EqualFold(field, "name") }) {
		return errors.New(`the file has a service's fields at the top level; wrap them in {"service": ...}`)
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
