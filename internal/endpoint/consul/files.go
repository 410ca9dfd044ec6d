package consul

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/services"
)

// maxDefinitionFile limits the size of a service file.
const maxDefinitionFile = 16 << 20

// hclDefinition matches a line of HCL that may start the definition of a service or a check.
var hclDefinition = regexp.MustCompile(`(?im)^[\s{]*"?(service|check)s?\b`)

// Definitions are the services and checks that a set of service files defines.
type Definitions struct {
	services.Declarations
	// Warnings describe the parts of the files that were skipped or reinterpreted.
	Warnings []string
	// Skipped has the files that FileOptions.SkipForeignHCL has skipped, and Defining those that
	// define a service or a check.
	Skipped, Defining map[string]bool
	// Misspelled has the keys that FileOptions.SkipMisspelled has skipped.
	Misspelled map[FileKey]bool

	opts   FileOptions
	checks []func() error // add the checks that are defined outside a service
}

// A FileKey is a key at the top level of a file.
type FileKey struct{ Path, Key string }

// FileOptions configure ReadDefinitions.
type FileOptions struct {
	// NewScript returns the script that runs a command. If it is nil, a script check is an error.
	NewScript func(args []string) services.Script
	// SkipForeignHCL, if not nil, reports whether to skip a malformed HCL file that seems to define
	// no service or check. Version 0.3 skipped all such files, so they must not stop an agent.
	SkipForeignHCL func(path string) bool
	// SkipMisspelled, if not nil, reports whether to skip an unknown key whose value looks like a
	// service or a check. Such a key must not stop an agent either.
	SkipMisspelled func(FileKey) bool
	// Bridged rejects a file whose checks have other IDs in Consul, because they would take over
	// each other's status from the bridged instance.
	Bridged bool
}

// ReadDefinitions reads Consul's configuration files. Each path is a file, or a directory
// whose .json and .hcl files are read. An error names the file and the line.
func ReadDefinitions(paths []string, o FileOptions) (*Definitions, error) {
	d := &Definitions{Skipped: map[string]bool{}, Defining: map[string]bool{}, Misspelled: map[FileKey]bool{}, opts: o}
	for _, path := range paths {
		files, err := DefinitionFiles(path)
		if err != nil {
			return nil, err
		}
		for _, name := range files {
			if err := (&file{Definitions: d, path: name}).read(); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	for _, add := range d.checks { // last, because a later file may define their service
		if err := add(); err != nil {
			return nil, err
		}
	}
	return d, nil
}

// DefinitionFiles returns path if it is a file, or else the files in it that Consul
// would read.
func DefinitionFiles(path string) ([]string, error) {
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

// A file adds the contents of one file to Definitions.
type file struct {
	*Definitions
	path string
	// isJSON is set by parse. Version 0.3 read only JSON, and such files keep their meaning.
	isJSON bool
}

func (f *file) position(e element) string { return fmt.Sprintf("%s: line %d", f.path, e.line) }

func (f *file) warnf(e element, format string, args ...any) {
	f.Warnings = append(f.Warnings, f.position(e)+": "+fmt.Sprintf(format, args...))
}

func (f *file) read() error {
	root, err := f.parse()
	if err != nil || root.value == nil {
		return err
	}
	members, ok := root.value.(object)
	if !ok {
		return root.errorf("expected an object, got %s", kindOf(root))
	}
	for _, m := range members {
		switch name := fieldName(m.key); {
		case name == "service", name == "services":
			err = f.addEach(m, name == "service", f.addService)
		case name == "check", name == "checks":
			err = f.addEach(m, name == "check", f.addCheck)
		case name == "name" && f.isJSON && m.value != nil && m.value != "":
			err = m.errorf(`the file has a service's fields at the top level; wrap them in {"service": ...}`)
		case looksLikeDefinition(m):
			err = f.skipMisspelled(m)
		default: // a Consul configuration directory also holds the settings of the agent
			f.explainSetting("", m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// skipMisspelled warns about an unknown key that seems to hold a definition, or returns an error.
func (f *file) skipMisspelled(e element) error {
	const advice = "its value looks like a definition; write service, services, check or checks"
	key := FileKey{f.path, e.key}
	if f.opts.SkipMisspelled == nil || !f.opts.SkipMisspelled(key) {
		return e.errorf("unknown key %.60q: %s", e.key, advice)
	}
	f.Misspelled[key] = true
	f.warnf(e, "ignored the unknown key %.60q: %s", e.key, advice)
	return nil
}

// addEach is like eachObject, and records that the file has definitions.
func (f *file) addEach(e element, single bool, add func(element) error) error {
	return eachObject(e, single, func(item element) error {
		f.Defining[f.path] = true
		return add(item)
	})
}

// parse reads the file as JSON if its extension or its first character says so, and
// otherwise as HCL.
func (f *file) parse() (element, error) {
	text, err := readText(f.path)
	if err != nil {
		return element{}, err
	}
	if !bytes.Contains(text, []byte("\n")) { // with CR as the line ending, an HCL comment would hide the whole file
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	if !utf8.Valid(text) {
		f.Warnings = append(f.Warnings, f.path+": the file is not UTF-8, so its non-ASCII characters are lost; save it as UTF-8")
	}
	ext, parse := strings.ToLower(filepath.Ext(f.path)), parseHCL
	if ext == ".json" || bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		parse, f.isJSON = parseJSON, true
	}
	root, err := parse(text)
	foreign := err != nil && ext == ".hcl" && !hclDefinition.Match(text)
	if foreign && f.opts.SkipForeignHCL != nil && f.opts.SkipForeignHCL(f.path) {
		f.Skipped[f.path] = true
		f.Warnings = append(f.Warnings, fmt.Sprintf("%s: %v; skipped the file, because it defines no service or check", f.path, err))
		return element{}, nil
	}
	return root, err
}

// readText returns the contents of a file as UTF-8.
func readText(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, errors.Unwrap(err) // the caller adds the path
	}
	defer f.Close()
	text, err := textfile.Read(f, maxDefinitionFile)
	if len(text) > maxDefinitionFile {
		return nil, fmt.Errorf("the file is larger than %d MiB; split it", maxDefinitionFile>>20)
	}
	return text, err
}

// eachObject calls visit for each object in the list e, and skips nulls. If single is true,
// e may also be one object.
func eachObject(e element, single bool, visit func(element) error) error {
	items, isList := e.value.(list)
	if _, isObject := e.value.(object); isObject && single {
		items = list{e}
	} else if !isList && e.value != nil {
		return e.errorf("%s: expected %s, got %s", e.key, map[bool]string{false: "an array", true: "an object"}[single], kindOf(e))
	}
	for _, item := range items {
		if item.value == nil {
			continue
		}
		if _, ok := item.value.(object); !ok {
			return item.errorf("%s: expected an object, got %s", e.key, kindOf(item))
		}
		if err := visit(item); err != nil {
			return err
		}
	}
	return nil
}

// kindOf names the type of e as package json does.
func kindOf(e element) string {
	switch e.value.(type) {
	case nil:
		return "null"
	case object:
		return "object"
	case list:
		return "array"
	case string:
		return "string"
	case bool:
		return "bool"
	}
	return "number"
}
