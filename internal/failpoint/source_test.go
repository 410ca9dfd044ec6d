package failpoint

import (
	"go/ast"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/gosource"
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

// Each point is in the product once, and each place in Points.
func TestPointsInSource(t *testing.T) {
	places := make(map[string][]string)
	takes := make(map[string]string)
	root := filepath.Join("..", "..")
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
					places[name], takes[name] = append(places[name], path), function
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
		switch at := places[p.Name]; {
		case len(at) != 1:
			t.Errorf("%s is in %d places, want 1: %v", p.Name, len(at), at)
		case p.Fails != (takes[p.Name] == "Err"):
			t.Errorf("%s is a call of %s in %s", p.Name, takes[p.Name], at[0])
		case p.Where == "" || !names.MatchString(p.Name):
			t.Errorf("%s: %q", p.Name, p.Where)
		}
		delete(places, p.Name)
	}
	for name, at := range places {
		t.Errorf("%s, in %v, is not in Points", name, at)
	}
	byName := func(a, b Point) int { return strings.Compare(a.Name, b.Name) }
	sorted := slices.SortedFunc(slices.Values(Points), byName)
	if len(slices.CompactFunc(sorted, func(a, b Point) bool { return a.Name == b.Name })) != len(Points) {
		t.Error("two points have one name")
	}
}
