package failpoint

import (
	"go/ast"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
)

var names = regexp.MustCompile(`^[a-z]+(\.[a-z-]+)+$`)

// failpointCall returns "Hit" or "Err" and the failpoint's name if call is a call of that function. Otherwise function is empty.
func failpointCall(call *ast.CallExpr) (function, name string) {
	function, ok := strings.CutPrefix(types.ExprString(call.Fun), "failpoint.")
	if !ok || function != "Hit" && function != "Err" {
		return "", ""
	}
	if name, ok = gosource.String(call.Args[0]); !ok {
		name = types.ExprString(call.Args[0]) // not a literal, so it is reported as unlisted
	}
	return function, name
}

// Every entry of Points has exactly one call site, and every call site is listed in
// Points.
func TestPointsInSource(t *testing.T) {
	callSites := make(map[string][]string)
	functions := make(map[string]string)
	root := filepath.Join("..", "..", "..")
	for _, dir := range []string{"client", "cmd", "consensus", "crdt", "gossip", "internal", "keyspace", "node", "storage"} {
		gosource.InspectTree(t, filepath.Join(root, dir), func(path string, n ast.Node) {
			var delayed *ast.CallExpr
			switch n := n.(type) {
			case *ast.DeferStmt:
				delayed = n.Call
			case *ast.GoStmt:
				delayed = n.Call
			case *ast.CallExpr:
				if function, name := failpointCall(n); function != "" {
					callSites[name], functions[name] = append(callSites[name], path), function
				}
			}
			if delayed != nil {
				if function, name := failpointCall(delayed); function != "" {
					t.Errorf("%s: %s is in a defer or go statement, which has a cost even in builds without failpoints", path, name)
				}
			}
		})
	}
	for _, p := range Points {
		switch at := callSites[p.Name]; {
		case len(at) != 1:
			t.Errorf("%s has %d call sites, want 1: %v", p.Name, len(at), at)
		case p.Fails != (functions[p.Name] == "Err"):
			t.Errorf("%s: Fails does not match the call of %s in %s", p.Name, functions[p.Name], at[0])
		case p.Where == "" || !names.MatchString(p.Name):
			t.Errorf("%s: %q", p.Name, p.Where)
		}
		delete(callSites, p.Name)
	}
	for name, at := range callSites {
		t.Errorf("%s, in %v, is not in Points", name, at)
	}
	byName := func(a, b Point) int { return strings.Compare(a.Name, b.Name) }
	sorted := slices.SortedFunc(slices.Values(Points), byName)
	if len(slices.CompactFunc(sorted, func(a, b Point) bool { return a.Name == b.Name })) != len(Points) {
		t.Error("Points has a duplicate name")
	}
}
