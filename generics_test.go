//go:build integration

package meshkv_test

import (
	"bytes"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// containers maps each library of generic containers to the imports through which a package
// can create such a container itself.
var containers = map[string][]string{
	"github.com/tidwall/btree":      {"github.com/tidwall/btree"},
	"github.com/puzpuzpuz/xsync/v4": {module + "/internal/base/container/syncmap"},
}

// A package that imports a type compiles every method of every generic type that the
// fields and method signatures of that type mention, even unexported ones
// (golang/go#56718). One B-tree in the wrong field is compiled again by dozens of packages.
// Only a package that creates a container should therefore have code for it.
func TestContainersAreCompiledOnlyWhereUsed(t *testing.T) {
	users := make(map[string]int)
	for _, p := range listPackages(t, "-export", "-deps", "./cmd/meshkv") {
		if !strings.HasPrefix(p.ImportPath, module) {
			continue
		}
		symbols, err := exec.Command("go", "tool", "nm", p.Export).Output()
		if err != nil {
			t.Fatalf("go tool nm for %s: %v", p.ImportPath, err)
		}
		for library, imports := range containers {
			methods := bytes.Count(symbols, []byte(" T "+library+".(*"))
			switch {
			case methods == 0:
			case slices.ContainsFunc(p.Imports, func(path string) bool { return slices.Contains(imports, path) }):
				users[library]++
			default:
				t.Errorf("%s compiles %d methods of %s; hide the container in a type that it imports behind an interface", p.ImportPath, methods, library)
			}
		}
	}
	for library := range containers {
		if users[library] == 0 {
			t.Errorf("no package has a method of %s, so this test cannot detect one", library)
		}
	}
}

// TestImportingNodeIsCheap limits the functions that a package compiles merely because it mentions a Node.
func TestImportingNodeIsCheap(t *testing.T) {
	const limit = 900
	importer := listPackages(t, "-export", "./testdata/importer")[0]
	symbols, err := exec.Command("go", "tool", "nm", importer.Export).Output()
	if err != nil {
		t.Fatal("go tool nm:", err)
	}
	functions := bytes.Count(symbols, []byte(" T "))
	t.Logf("%d functions", functions)
	if functions > limit {
		t.Errorf("an importer of node compiles %d functions, want at most %d; \"go tool nm %s\" shows which generic types to hide", functions, limit, importer.Export)
	}
}
