//go:build linux && integration

package mutants_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/jepsen/mutants"
)

// TestMutantsCompile type-checks the packages that each patch changes.
func TestMutantsCompile(t *testing.T) {
	type mutation struct {
		file  string
		files map[string]string // of the product, and what takes their place
	}
	var mutations []mutation
	dirs := make(map[string]bool)
	for _, patch := range patches(t) {
		overlay, err := mutants.Overlay(t.Context(), patch, t.TempDir())
		if err != nil {
			t.Error(err)
			continue
		}
		text, err := os.ReadFile(overlay)
		var document struct{ Replace map[string]string }
		if err = errors.Join(err, json.Unmarshal(text, &document)); err != nil {
			t.Fatal(err)
		}
		mutations = append(mutations, mutation{patch, document.Replace})
		for file := range document.Replace {
			dirs[filepath.Dir(file)] = true
		}
	}
	packages, exports := list(t, dirs)
	for _, m := range mutations {
		changed := make(map[string]bool)
		for file := range m.files {
			changed[filepath.Dir(file)] = true
		}
		for dir := range changed {
			if err := compile(packages[dir], m.files, exports); err != nil {
				t.Errorf("%s: %v", m.file, err)
			}
		}
	}
	// This test sees what does not compile.
	for dir, p := range packages {
		broken := filepath.Join(t.TempDir(), "broken.go")
		if err := os.WriteFile(broken, []byte("package "+p.Name+"\n\nfunc broken() { unused := 1 }\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := compile(p, map[string]string{filepath.Join(dir, p.GoFiles[0]): broken}, exports); err == nil {
			t.Errorf("a package %s that is broken compiles", p.ImportPath)
		}
		break
	}
}

// A pkg is what go list says of a package.
type pkg struct {
	ImportPath, Name, Dir, Export string
	GoFiles                       []string
}

// list gives the packages in dirs, and of everything that they need the file with its types.
func list(t *testing.T, dirs map[string]bool) (packages map[string]pkg, exports map[string]string) {
	t.Helper()
	args := []string{"list", "-export", "-deps", "-json=ImportPath,Name,Dir,Export,GoFiles"}
	for dir := range dirs {
		args = append(args, dir)
	}
	cmd := exec.Command("go", args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, &stderr)
	}
	packages, exports = make(map[string]pkg), make(map[string]string)
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return packages, exports
		} else if err != nil {
			t.Fatal(err)
		}
		packages[p.Dir], exports[p.ImportPath] = p, p.Export
	}
}

// compile checks a package, in which some files are replaced, as the compiler does before it makes code.
func compile(p pkg, replace map[string]string, exports map[string]string) error {
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		path := filepath.Join(p.Dir, name)
		if other, ok := replace[path]; ok {
			path = other
		}
		f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		files = append(files, f)
	}
	lookup := func(path string) (io.ReadCloser, error) {
		if exports[path] == "" {
			return nil, fmt.Errorf("the types of %s are not known", path)
		}
		return os.Open(exports[path])
	}
	config := types.Config{Importer: importer.ForCompiler(fset, "gc", lookup)}
	_, err := config.Check(p.ImportPath, fset, files, nil)
	return err
}
