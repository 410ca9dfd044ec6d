// Apidiff fails if the working tree breaks the Go API of the last release: if a
// library package or an exported name was removed, or changed incompatibly. It
// also fails if an engine package exports a new name that additions.txt does not list.
//
//	go -C .ci/apidiff run .
//
// It is a module of its own so that applications that embed meshkv do not
// inherit its requirements.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

const (
	released = "85d5c32251648d2a5605dc5ff0be95ce093756ad" // 0.5.0
	module   = "github.com/meshkv/meshkv"
	root     = "../.."
)

// moduleDirs are the directories of the modules that users import.
var moduleDirs = []string{".", "valkeyrie"}

// exempt matches the import paths that carry no compatibility promise.
var exempt = regexp.MustCompile(`/internal(/|$)|^` + regexp.QuoteMeta(module) + `/(jepsen|bench|examples)(/|$)`)

// implementations maps each package that consists of aliases to the package that defines
// its types.
var implementations = map[string]string{"etcd": "internal/endpoint/etcd", "redis": "internal/endpoint/redis"}

func main() {
	log.SetFlags(0)
	log.SetPrefix("apidiff: ")
	if err := check(); err != nil {
		log.Fatal(err)
	}
}

func check() error {
	dir, err := os.MkdirTemp("", "meshkv-apidiff-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	archive := filepath.Join(dir, "released.tar")
	if out, err := exec.Command("git", "-C", root, "archive", "--output", archive, released).CombinedOutput(); err != nil {
		return fmt.Errorf("read released commit %s: %w: %sin a shallow clone, run \"git fetch --unshallow\"", released, err, out)
	}
	if out, err := exec.Command("tar", "-xf", archive, "-C", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("extract released commit: %w: %s", err, out)
	}

	before, err := load(dir)
	if err != nil {
		return fmt.Errorf("load released commit: %w", err)
	}
	after, err := load(root)
	if err != nil {
		return fmt.Errorf("load working tree: %w", err)
	}
	changes := apidiff.ModuleChanges(&apidiff.Module{Path: module, Packages: public(before)}, &apidiff.Module{Path: module, Packages: public(after)}).Changes
	for aliases, implementation := range implementations { // apidiff does not compare the fields and methods behind an alias
		old := cmp.Or(before[module+"/"+implementation], before[module+"/"+aliases])
		for _, change := range apidiff.Changes(old, after[module+"/"+implementation]).Changes {
			if name := firstName.FindString(change.Message); before[module+"/"+aliases].Scope().Lookup(name) != nil {
				change.Message = "./" + aliases + "." + change.Message
				changes = append(changes, change)
			}
		}
	}
	incompatible := 0
	for _, change := range changes {
		if !change.Compatible && !onlyMoved(change.Message) {
			fmt.Println(change.Message)
			incompatible++
		}
	}
	var broken error
	if incompatible > 0 {
		broken = fmt.Errorf("incompatible changes since %.8s: %d; keep the released API, and mark it deprecated if it is obsolete", released, incompatible)
	}
	additions, err := os.ReadFile(additionsFile)
	if err := errors.Join(err, broken, checkAdditions(changes, string(additions)), checkComments(public(after))); err != nil {
		return err
	}
	fmt.Printf("ok: all %d packages released at %.8s are compatible\n", len(public(before)), released)
	return nil
}

var (
	firstName   = regexp.MustCompile(`\w+`)
	changedType = regexp.MustCompile(`^\./([^.]+)\.\S+: changed from (.+)$`)
	internalDir = regexp.MustCompile(regexp.QuoteMeta(module) + `/internal/(\w+/)*`)
)

// onlyMoved reports whether an apidiff message describes a type that has only moved into or
// within internal/. Programs cannot name an internal package, so they do not notice that.
func onlyMoved(message string) bool {
	m := changedType.FindStringSubmatch(message)
	if m == nil {
		return false
	}
	pkg, both := m[1], m[2] // both is "OLD to NEW", and either may contain " to " as well
	if implementation, ok := implementations[pkg]; ok {
		both = strings.ReplaceAll(both, module+"/"+implementation+".", "")
	} else if !internalDir.MatchString(both) {
		return false
	}
	both = internalDir.ReplaceAllString(both, "")
	old := both[:(len(both)-len(" to "))/2]
	return both == old+" to "+old
}

// public returns the packages that carry the compatibility promise.
func public(all map[string]*types.Package) (pkgs []*types.Package) {
	for _, path := range slices.Sorted(maps.Keys(all)) {
		if all[path].Name() != "main" && !exempt.MatchString(path) {
			pkgs = append(pkgs, all[path])
		}
	}
	return pkgs
}

// load type-checks the packages of the source tree in dir, and returns them by import path.
func load(dir string) (map[string]*types.Package, error) {
	api := make(map[string]*types.Package)
	for _, sub := range moduleDirs {
		// With NeedDeps, types come from source, which is far cheaper than compiling the tree.
		mode := packages.NeedName | packages.NeedTypes | packages.NeedImports | packages.NeedDeps
		pkgs, err := packages.Load(&packages.Config{Dir: filepath.Join(dir, sub), Mode: mode, ParseFile: parseDeclarations}, "./...")
		if err != nil {
			return nil, err
		}
		if len(pkgs) == 0 {
			return nil, fmt.Errorf("no packages in %q", sub)
		}
		for p := range packages.Postorder(pkgs) {
			for _, err := range p.Errors {
				if err.Kind != packages.TypeError {
					return nil, err
				}
			}
			for _, err := range p.TypeErrors {
				if !err.Soft { // without function bodies, imports appear unused
					return nil, err
				}
			}
		}
		for _, p := range pkgs {
			api[p.PkgPath] = p.Types
		}
	}
	return api, nil
}

// parseDeclarations parses a file and replaces each function body with "for {}".
// Bodies do not affect the API, and checking them would take most of the time.
func parseDeclarations(fset *token.FileSet, name string, src []byte) (*ast.File, error) {
	file, err := parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Body != nil {
			f.Body.List = []ast.Stmt{&ast.ForStmt{Body: &ast.BlockStmt{}}}
		}
	}
	return file, nil
}
