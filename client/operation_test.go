package client

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/model/op"
)

// declaredOperations returns the exported constants of type Operation in the package's source.
func declaredOperations(t *testing.T) map[string]Operation {
	t.Helper()
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := make(map[string]Operation)
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			spec, ok := node.(*ast.ValueSpec)
			if !ok || !spec.Names[0].IsExported() || len(spec.Values) != 1 {
				continue
			}
			if typ, ok := spec.Type.(*ast.Ident); !ok || typ.Name != "Operation" {
				continue
			}
			literal, ok := spec.Values[0].(*ast.BasicLit)
			if !ok {
				t.Fatalf("%s must be declared with a literal number", spec.Names[0])
			}
			number, err := strconv.ParseUint(literal.Value, 0, 8)
			if err != nil {
				t.Fatal(err)
			}
			declared[spec.Names[0].Name] = Operation(number)
		}
	}
	return declared
}

func TestEveryOperationHasARow(t *testing.T) {
	declared, rows := declaredOperations(t), 0
	for _, r := range operations {
		if r.Name != "" {
			rows++
		}
	}
	if rows != len(declared) {
		t.Errorf("the table has %d rows for %d constants", rows, len(declared))
	}
	for name, o := range declared {
		s := o.Spec()
		if s.Name == "" || s.Effect == 0 || s.Scope == 0 || s.Route == 0 || s.Deadline == 0 || s.Request == 0 || s.Reply.Kind == 0 || s.Metric == "" {
			t.Errorf("%s has no complete row in the operation table: %+v", name, s)
		}
	}
}

func TestOperationRowsAreConsistent(t *testing.T) {
	reserved := map[Operation]bool{wire.Ping: true, wire.Cancel: true, wire.Credit: true, requestAdmin: true, requestRelay: true, requestGuarded: true, requestContents: true}
	for name, o := range declaredOperations(t) {
		s := o.Spec()
		var broken []string
		require := func(ok bool, rule string) {
			if !ok {
				broken = append(broken, rule)
			}
		}
		require(!reserved[o], "its number must not be reserved")
		require((o > adminOperations) == (s.Request == op.ReqAdmin), "exactly the operations above 128 use op.ReqAdmin")
		require(!s.Has(op.Relayable) || s.Effect == op.Read && s.Deadline != op.Stream, "only single reads can be relayed")
		require(s.Deadline != op.Short || s.Effect == op.Read, "only reads can be retried after a timeout")
		require(s.Effect != op.Varies || o == OpSettings || o == OpStrong, "Call.Changes needs a case for it")
		if len(broken) > 0 {
			t.Errorf("%s: %s", name, strings.Join(broken, "; "))
		}
	}
}
