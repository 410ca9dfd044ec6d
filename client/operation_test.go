package client

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/model/op"
)

// declaredConstants returns the declarations of the exported constants in the package's
// source that have the named type, explicitly or by repeating the previous line.
func declaredConstants(t *testing.T, typeName string) (specs []*ast.ValueSpec) {
	t.Helper()
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			block, ok := decl.(*ast.GenDecl)
			if !ok || block.Tok != token.CONST {
				continue
			}
			var typ *ast.Ident
			for _, spec := range block.Specs {
				spec := spec.(*ast.ValueSpec)
				if spec.Values != nil {
					typ, _ = spec.Type.(*ast.Ident)
				}
				if typ != nil && typ.Name == typeName && spec.Names[0].IsExported() {
					specs = append(specs, spec)
				}
			}
		}
	}
	return specs
}

// declaredOperations returns the exported constants of type Operation.
func declaredOperations(t *testing.T) map[string]Operation {
	t.Helper()
	declared := make(map[string]Operation)
	for _, spec := range declaredConstants(t, "Operation") {
		var literal string
		if len(spec.Values) == 1 {
			literal = types.ExprString(spec.Values[0])
		}
		number, err := strconv.ParseUint(literal, 0, 8)
		if err != nil {
			t.Fatalf("%s must be declared with a literal number: %v", spec.Names[0], err)
		}
		declared[spec.Names[0].Name] = Operation(number)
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
