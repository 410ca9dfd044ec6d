package main

import (
	"errors"
	"fmt"
	"go/types"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
)

// The engine packages are importable only because they were released. Every name that they
// export must be kept forever, so new code belongs under internal/.
var engine = regexp.MustCompile(`^(crdt|gossip|keyspace|consensus|storage|trust|node/(api|strong|holdings))([./]|$)`)

// additionsFile lists the names that the engine packages may add, with the reasons.
const additionsFile = "additions.txt"

// checkAdditions fails unless the names that were added to engine packages are exactly those in
// the text of additionsFile.
func checkAdditions(changes []apidiff.Change, text string) error {
	var errs []error
	unused := make(map[string]bool)
	for line := range strings.Lines(text) {
		name, reason, _ := strings.Cut(strings.TrimSpace(line), " ")
		if name == "" || name[0] == '#' {
			continue
		}
		unused[name] = true
		if reason == "" {
			errs = append(errs, fmt.Errorf("%s gives no reason for %s", additionsFile, name))
		}
	}
	listed := maps.Clone(unused)
	for _, change := range changes {
		name, added := strings.CutSuffix(change.Message, ": added")
		name = strings.TrimPrefix(strings.TrimPrefix(name, "./"), "package "+module+"/")
		name, _, _ = strings.Cut(name, ", method set of ") // a promoted method
		if added && engine.MatchString(name) && !listed[name] {
			errs = append(errs, fmt.Errorf("%s is new in an engine package; unexport it, move it under internal/, or list it in .ci/apidiff/%s", name, additionsFile))
		}
		delete(unused, name)
	}
	for _, name := range slices.Sorted(maps.Keys(unused)) {
		errs = append(errs, fmt.Errorf("%s lists %s, which is not new; remove the line", additionsFile, name))
	}
	return errors.Join(errs...)
}

// checkComments fails unless the comment of each engine package starts by pointing to the
// packages for applications.
func checkComments(pkgs []*types.Package) error {
	args := []string{"-C", root, "list", "-f", "{{.ImportPath}} {{.Name}} {{.Doc}}"}
	for _, p := range pkgs {
		if engine.MatchString(strings.TrimPrefix(p.Path(), module+"/")) && p.Scope().Len() > 0 {
			args = append(args, p.Path())
		}
	}
	cmd := exec.Command("go", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	errs := []error{err}
	for line := range strings.Lines(string(out)) {
		path, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		name, synopsis, _ := strings.Cut(rest, " ")
		if want := "Package " + name + " is part of meshkv's engine; applications use packages node and client."; synopsis != want {
			errs = append(errs, fmt.Errorf("the comment of %s must start with %q", path, want))
		}
	}
	return errors.Join(errs...)
}
