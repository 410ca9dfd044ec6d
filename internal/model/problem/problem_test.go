package problem

import (
	"errors"
	"fmt"
	"go/ast"
	"go/types"
	"io/fs"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
)

// Many warnings of a node need a fault that no unit test injects, so this test reads their source.
func TestEveryWarningHasACodeAndACause(t *testing.T) {
	checked := 0
	check := func(e ast.Expr) {
		lit, ok := e.(*ast.CompositeLit)
		if !ok {
			return
		}
		fields := make(map[string]string)
		for _, element := range lit.Elts {
			if kv, ok := element.(*ast.KeyValueExpr); ok {
				fields[types.ExprString(kv.Key)] = types.ExprString(kv.Value)
			}
		}
		if checked++; fields["Code"] == "" || fields["Cause"] == "" {
			t.Errorf("a problem lacks a code or a cause: %v", fields)
		}
	}
	for _, files := range []string{"node/internal/*/*.go", "consensus/host/*.go", "gossip/mesh/*.go"} {
		gosource.Inspect(t, "../../../"+files, func(n ast.Node) {
			if lit, ok := n.(*ast.CompositeLit); ok && lit.Type != nil {
				switch types.ExprString(lit.Type) {
				case "problem.Problem":
					check(lit)
				case "[]problem.Problem":
					for _, element := range lit.Elts {
						check(element)
					}
				}
			}
		})
	}
	if checked < 30 {
		t.Errorf("found %d problems in the source, want at least 30", checked)
	}
}

func TestFromError(t *testing.T) {
	err := &Error{Problem{Code: DiskFull, Cause: "the disk is full", Fix: "free some space"}, fs.ErrInvalid}
	if got := FromError(err, Bootstrap); got.Code != DiskFull || got.Fix != "free some space" || !errors.Is(err, fs.ErrInvalid) {
		t.Errorf("got %#v, want the error's own problem", got)
	}
	if got := FromError(fmt.Errorf("join: %w", err), Bootstrap); got.Code != Bootstrap || got.String() != "join: the disk is full; free some space" {
		t.Errorf("got %#v, want the whole message as the cause", got)
	}
}
