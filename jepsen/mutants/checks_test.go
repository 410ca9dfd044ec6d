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

// checks/README.md lists every patch in checks/, and all tests that the README and the
// patches name exist.
func TestChecksAreListed(t *testing.T) {
	checks, err := mutants.Checks("checks")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join("checks", "README.md"))
	if err != nil {
		t.Fatal(err)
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
	for _, c := range checks {
		if !strings.Contains(string(text), c.Name) {
			t.Errorf("checks/README.md does not list %s", c.Name)
		}
		exists(c.Package, c.Test)
	}
	named := regexp.MustCompile("`([a-z/]+)` (Test\\w+(?:, Test\\w+)*)").FindAllStringSubmatch(string(text), -1)
	if len(named) < 30 {
		t.Errorf("found only %d test references in checks/README.md", len(named))
	}
	for _, ref := range named {
		for test := range strings.SplitSeq(ref[2], ", ") {
			exists(ref[1], test)
		}
	}
}
