package upgrade

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
)

const module = "github.com/meshkv/meshkv/"

// A source reads the declarations of meshkv's packages. Unlike reflection, it reaches
// unexported types and constants, so one test can describe the formats of all packages.
type source struct {
	fset     *token.FileSet
	listed   map[string]listedPackage  // by import path
	checked  map[string]*types.Package // by import path
	compiled types.Importer            // for packages of other modules
}

// A listedPackage is a package as reported by "go list".
type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
}

// newSource returns a source for the packages that the formats name.
func newSource(t *testing.T, formats []format) *source {
	args := []string{"-deps", "-export", "-json=ImportPath,Dir,Export,GoFiles"}
	for _, f := range formats {
		for _, name := range slices.Concat(f.json, f.binary) {
			path, _, _ := strings.Cut(name, ".")
			args = append(args, module+path)
		}
	}
	out := gosource.List(t, args...)
	s := &source{fset: token.NewFileSet(), listed: make(map[string]listedPackage), checked: make(map[string]*types.Package)}
	for in := json.NewDecoder(bytes.NewReader(out)); in.More(); {
		var p listedPackage
		must(t, in.Decode(&p))
		s.listed[p.ImportPath] = p
	}
	s.compiled = importer.ForCompiler(s.fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(s.listed[path].Export) })
	return s
}

// Import implements types.Importer. It checks meshkv's own packages from their source.
func (s *source) Import(path string) (*types.Package, error) {
	if !strings.HasPrefix(path, module) {
		return s.compiled.Import(path)
	}
	if p := s.checked[path]; p != nil {
		return p, nil
	}
	var files []*ast.File
	for _, name := range s.listed[path].GoFiles {
		file, err := parser.ParseFile(s.fset, filepath.Join(s.listed[path].Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	p, err := (&types.Config{Importer: s, IgnoreFuncBodies: true}).Check(path, s.fset, files, nil)
	s.checked[path] = p
	return p, err
}

// split returns the package of PACKAGE.REST, and the rest.
func (s *source) split(t *testing.T, name string) (*types.Package, string) {
	path, rest, _ := strings.Cut(name, ".")
	p, err := s.Import(module + path)
	must(t, err)
	return p, rest
}

// number evaluates PACKAGE.EXPRESSION, and returns the first number in the result.
func (s *source) number(t *testing.T, name string) int {
	p, expression := s.split(t, name)
	result, err := types.Eval(s.fset, p, token.NoPos, expression)
	must(t, err)
	n, err := strconv.Atoi(regexp.MustCompile(`\d+`).FindString(fmt.Sprint(result.Value)))
	must(t, err)
	return n
}

// describe returns a sorted line for each field of the type PACKAGE.NAME, at any depth. For
// PACKAGE.PREFIX*, it returns the values of the constants with that prefix.
func (s *source) describe(t *testing.T, name string, asJSON bool) []string {
	p, name := s.split(t, name)
	if prefix, ok := strings.CutSuffix(name, "*"); ok {
		return []string{name + constants(p, func(c *types.Const) bool { return strings.HasPrefix(c.Name(), prefix) })}
	}
	object := p.Scope().Lookup(name)
	if object == nil {
		t.Fatalf("package %s has no %s; update formats", p.Path(), name)
	}
	w := fieldWalker{asJSON: asJSON, visited: make(map[*types.Named]string)}
	w.walk("", object.Type())
	slices.Sort(w.lines)
	return w.lines
}

// constants returns the sorted values of the constants of p that match, as in " = 1 2 3".
func constants(p *types.Package, match func(*types.Const) bool) string {
	var values []string
	for _, name := range p.Scope().Names() {
		if c, ok := p.Scope().Lookup(name).(*types.Const); ok && match(c) {
			values = append(values, c.Val().ExactString())
		}
	}
	if len(values) == 0 {
		return ""
	}
	slices.SortFunc(values, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
	return " = " + strings.Join(slices.Compact(values), " ")
}

// A fieldWalker lists the fields of a type. It omits the names of our types, which may change.
type fieldWalker struct {
	asJSON  bool
	visited map[*types.Named]string // the path at which each struct or interface is described
	lines   []string
}

func (w *fieldWalker) add(path, description string) {
	w.lines = append(w.lines, cmp.Or(path, ".")+" "+description)
}

func (w *fieldWalker) walk(path string, t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		w.walkNamed(path, t)
	case *types.Pointer:
		w.walk(path, t.Elem())
	case *types.Slice:
		w.walk(path+"[]", t.Elem())
	case *types.Array:
		w.walk(fmt.Sprintf("%s[%d]", path, t.Len()), t.Elem())
	case *types.Map:
		w.walk(path+"{key}", t.Key())
		w.walk(path+"{}", t.Elem())
	case *types.Struct:
		w.walkStruct(path, t)
	default:
		w.add(path, t.String())
	}
}

func (w *fieldWalker) walkNamed(path string, t *types.Named) {
	p := t.Obj().Pkg()
	if p == nil || !strings.HasPrefix(p.Path(), module) {
		w.add(path, t.String())
		return
	}
	if basic, ok := t.Underlying().(*types.Basic); ok {
		w.add(path, basic.String()+constants(p, func(c *types.Const) bool { return types.Identical(c.Type(), t) }))
		return
	}
	if first, ok := w.visited[t]; ok {
		w.add(path, "like "+cmp.Or(first, "."))
		return
	}
	w.visited[t] = path
	union, ok := t.Underlying().(*types.Interface)
	if !ok {
		w.walk(path, t.Underlying())
		return
	}
	for _, name := range p.Scope().Names() {
		if variant, ok := p.Scope().Lookup(name).(*types.TypeName); ok && types.Implements(types.NewPointer(variant.Type()), union) {
			w.walk(path+"("+name+")", variant.Type())
		}
	}
}

// walkStruct lists the stored fields. Without JSON, those are the exported fields, or all
// fields of a struct that exports none.
func (w *fieldWalker) walkStruct(path string, t *types.Struct) {
	fields := slices.Collect(t.Fields())
	onlyExported := w.asJSON || slices.ContainsFunc(fields, (*types.Var).Exported)
	if len(fields) == 0 {
		w.add(path, "empty")
	}
	for i, f := range fields {
		var name string
		if w.asJSON {
			name, _, _ = strings.Cut(reflect.StructTag(t.Tag(i)).Get("json"), ",")
		}
		switch {
		case name == "-":
		case f.Embedded() && name == "":
			w.walk(path, f.Type())
		case f.Exported() || !onlyExported:
			w.walk(path+"."+cmp.Or(name, f.Name()), f.Type())
		}
	}
}
