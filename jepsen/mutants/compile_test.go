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

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

// TestMutantsCompile type-checks the packages that each patch changes.
func TestMutantsCompile(t *testing.T) {
	type mutation struct {
		file  string
		files map[string]string // source path -> path of the patched copy
	}
	var mutations []mutation
	dirs := make(map[string]bool)
	for _, patch := range patches(t) {
		replace, err := mutants.PatchedSource(t.Context(), patch, t.TempDir())
		if err != nil {
			t.Error(err)
			continue
		}
		mutations = append(mutations, mutation{patch, replace})
		for file := range replace {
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
	// Control: compile must reject a broken package.
	for dir, p := range packages {
		broken := filepath.Join(t.TempDir(), "broken.go")
		if err := os.WriteFile(broken, []byte("package "+p.Name+"\n\nfunc broken() { unused := 1 }\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := compile(p, map[string]string{filepath.Join(dir, p.GoFiles[0]): broken}, exports); err == nil {
			t.Errorf("package %s compiled despite a broken file", p.ImportPath)
		}
		break
	}
}

// A pkg is one package in the output of "go list -json".
type pkg struct {
	ImportPath, Name, Dir, Export string
	GoFiles                       []string
}

// list runs "go list" on dirs and their dependencies. It returns the packages by
// directory, and their export data files by import path.
func list(t *testing.T, dirs map[string]bool) (packages map[string]pkg, exports map[string]string) {
	t.Helper()
	args := []string{"list", "-trimpath", "-tags", "grpcnotrace", "-export", "-deps", "-json=ImportPath,Name,Dir,Export,GoFiles"}
	for dir := range dirs {
		args = append(args, dir)
	}
	cmd := exec.Command("go", args...)
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0")
	out, err := agents.Output(cmd)
	if err != nil {
		t.Fatal(err)
	}
	packages, exports = make(map[string]pkg), make(map[string]string)
	for dec := json.NewDecoder(strings.NewReader(out)); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return packages, exports
		} else if err != nil {
			t.Fatal(err)
		}
		packages[p.Dir], exports[p.ImportPath] = p, p.Export
	}
}

// compile type-checks p after substituting the files in replace.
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
			return nil, fmt.Errorf("no export data for %s", path)
		}
		return os.Open(exports[path])
	}
	config := types.Config{Importer: importer.ForCompiler(fset, "gc", lookup)}
	_, err := config.Check(p.ImportPath, fset, files, nil)
	return err
}
