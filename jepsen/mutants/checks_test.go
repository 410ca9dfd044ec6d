//go:build linux

package mutants_test

import (
	"context"
	"flag"
	"go/ast"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/gosource"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

var mutant = flag.String("mutant", "", "check of secured clusters to take out of the product, by the name of its patch; all: one after the other")

// The list of checks names every mutant, and tests that there are.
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
			t.Errorf("no row has %s", c.Name)
		}
		exists(c.Package, c.Test)
	}
	named := regexp.MustCompile("`([a-z/]+)` (Test\\w+(?:, Test\\w+)*)").FindAllStringSubmatch(string(text), -1)
	if len(named) < 30 {
		t.Errorf("%d places of tests in the list", len(named))
	}
	for _, place := range named {
		for test := range strings.SplitSeq(place[2], ", ") {
			exists(place[1], test)
		}
	}
}

// For each check of a secured cluster there is a test that fails without it. With -mutant all, that is tried:
//
//	go test -timeout 1h ./jepsen/mutants -run TestChecksAreNeeded -v -mutant all
func TestChecksAreNeeded(t *testing.T) {
	if *mutant == "" {
		t.Skip("it builds the product anew for each check: choose one with -mutant")
	}
	checks, err := mutants.Checks("checks")
	if err != nil {
		t.Fatal(err)
	}
	tried := 0
	for _, c := range checks {
		if *mutant != "all" && *mutant != c.Name {
			continue
		}
		tried++
		t.Run(c.Name, func(t *testing.T) {
			overlay, err := mutants.Overlay(t.Context(), c.File, t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
			defer cancel()
			cmd := exec.CommandContext(ctx, "go", "test", "-vet=off", "-timeout", "3m", "-overlay", overlay, "-run", "^("+c.Test+")$", c.Package)
			cmd.Dir = filepath.Join("..", "..")
			out, err := cmd.CombinedOutput()
			if failed := regexp.MustCompile(`(?m)^--- FAIL: (` + c.Test + `) `); err == nil || !failed.Match(out) {
				t.Errorf("%s\n%s does not fail: %v\n%s", c.What, c.Test, err, out)
			}
		})
	}
	if tried == 0 {
		t.Fatalf("there is no check %q", *mutant)
	}
}
