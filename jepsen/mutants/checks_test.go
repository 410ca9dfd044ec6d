//go:build linux

package mutants_test

import (
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

// listedChecks returns the patches that remove a security check or a liveness rule.
func listedChecks(t *testing.T) (all []mutants.Check) {
	t.Helper()
	for _, dir := range []string{"checks", "liveness"} {
		checks, err := mutants.Checks(dir)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, checks...)
	}
	return all
}

// The README beside each patch lists it, and all tests that checks/README.md and the
// patches name exist.
func TestChecksAreListed(t *testing.T) {
	readme := func(dir string) string {
		text, err := os.ReadFile(filepath.Join(dir, "README.md"))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	declared := make(map[string][]string) // functions in the test files, by directory
	exists := func(dir, test string) {
		t.Helper()
		if declared[dir] == nil {
			files, err := filepath.Glob(filepath.Join("..", "..", dir, "*_test.go"))
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range files {
				for _, decl := range gosource.Parse(t, file).Decls {
					if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil {
						declared[dir] = append(declared[dir], f.Name.Name)
					}
				}
			}
		}
		if !slices.Contains(declared[dir], test) {
			t.Errorf("%s has no test %s", dir, test)
		}
	}
	for _, c := range listedChecks(t) {
		if dir := filepath.Dir(c.File); !strings.Contains(readme(dir), c.Name) {
			t.Errorf("%s/README.md does not list %s", dir, c.Name)
		}
		exists(c.Package, c.Test)
	}
	named := regexp.MustCompile("`([a-z/]+)` (Test\\w+(?:, Test\\w+)*)").FindAllStringSubmatch(readme("checks"), -1)
	if len(named) < 30 {
		t.Errorf("found only %d test references in checks/README.md", len(named))
	}
	for _, ref := range named {
		for test := range strings.SplitSeq(ref[2], ", ") {
			exists(ref[1], test)
		}
	}
}
