// Package gosource parses Go files for the few tests whose subject is the source itself, such as a check that every failpoint
// is listed. Unlike a text search, such a test does not depend on formatting or comments.
package gosource

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Parse parses one file, including its comments.
func Parse(t testing.TB, path string) *ast.File {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// Inspect calls visit for every syntax node of the non-test files that match a glob pattern, regardless of build tags.
func Inspect(t testing.TB, pattern string, visit func(ast.Node)) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no files match %s (error: %v)", pattern, err)
	}
	for _, path := range paths {
		inspectFile(t, path, visit)
	}
}

// InspectTree is like Inspect for all files below dir. It skips testdata and hidden directories, and the
// directories that hold third-party programs.
func InspectTree(t testing.TB, dir string, visit func(path string, n ast.Node)) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !d.IsDir():
			inspectFile(t, path, func(n ast.Node) { visit(filepath.ToSlash(path), n) })
		case path != dir && isForeignDir(d.Name()):
			return fs.SkipDir
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// isForeignDir reports whether a directory with this name holds none of the module's packages.
func isForeignDir(name string) bool {
	return slices.Contains([]string{"testdata", "bin", "node_modules"}, name) || strings.HasPrefix(name, ".")
}

func inspectFile(t testing.TB, path string, visit func(ast.Node)) {
	t.Helper()
	if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
		return
	}
	for n := range ast.Preorder(Parse(t, path)) {
		visit(n)
	}
}

// String returns the value of n if n is a string literal.
func String(n ast.Node) (value string, ok bool) {
	lit, ok := n.(*ast.BasicLit)
	if !ok || lit.Kind != token.STRING {
		return "", false
	}
	value, err := strconv.Unquote(lit.Value)
	return value, err == nil
}
