package docs_test

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
	"github.com/meshkv/meshkv/internal/testutil/reference"
)

const (
	apiPackage    = "github.com/meshkv/meshkv/node/api"
	clientPackage = "github.com/meshkv/meshkv/client"
	bodyPackage   = "github.com/meshkv/meshkv/internal/format/body"
)

// TestSchemasReference generates the schemas of docs/openapi.yaml. Each schema to which an operation refers is derived from
// the Go type of that name; see schemaName. It reads the source, because reflection cannot see what a MarshalJSON method encodes.
func TestSchemasReference(t *testing.T) {
	enterRoot(t)
	g := loadSchemaSource(t)
	reference.Edit(t, "openapi.yaml", func(text string) (string, error) {
		const start = "\n  schemas:\n"
		operations, _, _ := strings.Cut(text, start)
		if untyped := regexp.MustCompile(`(json|stream): *\{\}|\{type: object\}`).FindString(operations); untyped != "" {
			return "", fmt.Errorf("a body has no fields (%s); refer to the schema of its Go type", untyped)
		}
		// Requests go first, so that a type of both requests and responses has no required fields.
		requests := regexp.MustCompile(`(?s)requestBody:.*?responses:`).FindAllString(operations, -1)
		for i, part := range []string{strings.Join(requests, ""), operations} {
			g.inResponse = i == 1
			for _, ref := range regexp.MustCompile(`#/components/schemas/(\w+)`).FindAllStringSubmatch(part, -1) {
				if g.roots[ref[1]] == nil {
					return "", fmt.Errorf("there is no Go type for the schema %s", ref[1])
				}
				g.schemaOf(g.roots[ref[1]])
			}
		}
		text = operations + start
		for _, name := range slices.Sorted(maps.Keys(g.schemas)) {
			text += "    " + name + ":\n" + g.schemas[name]
		}
		return text, nil
	})
}

// A schemaGenerator translates Go types into JSON Schemas in YAML, by the rules of encoding/json.
type schemaGenerator struct {
	t        *testing.T
	packages map[string]*types.Package // those that were checked from source
	roots    map[string]types.Type     // their structs, by schema name
	encoded  map[string]types.Type     // what the MarshalJSON method of a type encodes, by the type's full name
	comments map[token.Pos]string      // the line comments of fields

	inResponse bool              // fields that are never omitted are required
	schemas    map[string]string // by name
	owners     map[string]string // the struct from which each schema was derived
}

func loadSchemaSource(t *testing.T) *schemaGenerator {
	listing := gosource.List(t, "-export", "-deps", "-f", `{{.ImportPath}}|{{.Export}}{{range .GoFiles}}|{{$.Dir}}/{{.}}{{end}}`, apiPackage)
	files := make(map[string][]string) // the export data of a package, followed by its source files
	for line := range strings.Lines(string(listing)) {
		fields := strings.Split(strings.TrimSpace(line), "|")
		files[fields[0]] = fields[1:]
	}
	g := &schemaGenerator{
		t: t, packages: map[string]*types.Package{}, roots: map[string]types.Type{}, encoded: map[string]types.Type{},
		comments: map[token.Pos]string{}, schemas: map[string]string{}, owners: map[string]string{},
	}
	fset := token.NewFileSet()
	config := types.Config{Importer: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path][0]) })}
	for _, path := range []string{bodyPackage, clientPackage, apiPackage} { // a later package takes over a name
		var parsed []*ast.File
		for _, name := range files[path][1:] {
			f, err := parser.ParseFile(fset, name, nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			parsed = append(parsed, f)
		}
		info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
		var err error
		if g.packages[path], err = config.Check(path, fset, parsed, info); err != nil {
			t.Fatal(err)
		}
		for _, f := range parsed {
			g.scan(f, info)
		}
		scope := g.packages[path].Scope()
		for _, name := range scope.Names() {
			if o, ok := scope.Lookup(name).(*types.TypeName); ok && !o.IsAlias() && g.isJSONObject(o.Type()) {
				g.roots[schemaName(o)] = o.Type()
			}
		}
	}
	return g
}

// scan records the comments of fields, and the argument of the call with which each MarshalJSON method ends.
func (g *schemaGenerator) scan(f *ast.File, info *types.Info) {
	for n := range ast.Preorder(f) {
		switch n := n.(type) {
		case *ast.Field:
			if len(n.Names) == 1 {
				g.comments[n.Names[0].Pos()] = strings.TrimSpace(n.Comment.Text())
			}
		case *ast.FuncDecl:
			if n.Name.Name == "MarshalJSON" {
				call := n.Body.List[len(n.Body.List)-1].(*ast.ReturnStmt).Results[0].(*ast.CallExpr)
				g.encoded[info.TypeOf(n.Recv.List[0].Type).String()] = info.TypeOf(call.Args[0])
			}
		}
	}
}

// schemaName capitalizes the name of a type, and removes the suffix JSON. The types of package body end in Body.
func schemaName(o *types.TypeName) string {
	name := strings.ToUpper(o.Name()[:1]) + strings.TrimSuffix(o.Name()[1:], "JSON")
	if o.Pkg().Path() == bodyPackage {
		return strings.TrimSuffix(name, "Body") + "Body"
	}
	return name
}

// isJSONObject reports whether t is a struct that is meant to be encoded.
func (g *schemaGenerator) isJSONObject(t types.Type) bool {
	return isStruct(t) && (g.encoded[t.String()] != nil || strings.Contains(t.Underlying().String(), "json:"))
}

func isStruct(t types.Type) bool {
	_, ok := t.Underlying().(*types.Struct)
	return ok
}

// fixedSchemas are the schemas of types with an encoding of their own.
var fixedSchemas = map[string]string{
	"time.Time":                    "type: string, format: date-time",
	"encoding/json/jsontext.Value": "",
	bodyPackage + ".Duration":      "type: string",
	bodyPackage + ".Session":       "type: string",
}

// schemaOf returns the contents of a flow mapping.
func (g *schemaGenerator) schemaOf(t types.Type) string {
	t = types.Unalias(t)
	if schema, ok := fixedSchemas[t.String()]; ok {
		return schema
	}
	if named, ok := t.(*types.Named); ok && isStruct(t) && named.Obj().Parent() == named.Obj().Pkg().Scope() {
		return fmt.Sprintf(`$ref: "#/components/schemas/%s"`, g.define(named))
	}
	switch t := cmp.Or(g.encoded[t.String()], t).Underlying().(type) {
	case *types.Pointer:
		return g.schemaOf(t.Elem())
	case *types.Interface:
		return ""
	case *types.Map:
		return "type: object, additionalProperties: {" + g.schemaOf(t.Elem()) + "}"
	case *types.Slice:
		if types.Identical(t.Elem(), types.Typ[types.Byte]) {
			return "type: string, contentEncoding: base64"
		}
		return "type: array, items: {" + g.schemaOf(t.Elem()) + "}"
	case *types.Struct:
		required, properties := g.fieldsOf(t)
		return fmt.Sprintf("type: object, required: [%s], properties: {%s}", strings.Join(required, ", "), strings.Join(properties, ", "))
	case *types.Basic:
		switch kind := t.Info(); {
		case kind&types.IsBoolean != 0:
			return "type: boolean"
		case kind&types.IsInteger != 0:
			return "type: integer, format: int64"
		case kind&types.IsFloat != 0:
			return "type: number"
		}
		return "type: string"
	}
	g.t.Fatalf("cannot derive a schema for %v", t)
	return ""
}

// define adds the schema of a named struct, and returns the schema's name.
func (g *schemaGenerator) define(named *types.Named) string {
	o, t := named.Obj(), types.Type(named)
	if source := g.packages[o.Pkg().Path()]; source != nil {
		t = source.Scope().Lookup(o.Name()).Type() // export data has no comments
	}
	name, t := schemaName(o), cmp.Or(g.encoded[t.String()], t)
	if owner, ok := g.owners[name]; ok {
		if owner != t.String() {
			g.t.Errorf("the schema %s would describe both %s and %s; rename one", name, owner, t)
		}
		return name
	}
	g.owners[name] = t.String()
	required, properties := g.fieldsOf(t.Underlying().(*types.Struct))
	schema := "      type: object\n"
	if len(required) > 0 {
		schema += "      required: [" + strings.Join(required, ", ") + "]\n"
	}
	g.schemas[name] = schema + "      properties:\n        " + strings.Join(properties, "\n        ") + "\n"
	return name
}

// fieldsOf returns the names of the required fields of s, and a YAML pair for each field.
func (g *schemaGenerator) fieldsOf(s *types.Struct) (required, properties []string) {
	seen := make(map[string]bool)
	for queue := []*types.Struct{s}; len(queue) > 0; queue = queue[1:] { // a field hides those that are embedded deeper
		for i := range queue[0].NumFields() {
			f := queue[0].Field(i)
			name, options, _ := strings.Cut(reflect.StructTag(queue[0].Tag(i)).Get("json"), ",")
			if f.Embedded() && name == "" && isStruct(f.Type()) {
				queue = append(queue, f.Type().Underlying().(*types.Struct))
				continue
			}
			if name = cmp.Or(name, f.Name()); name == "-" || !f.Exported() || seen[name] {
				continue
			}
			seen[name] = true
			if name == "n" { // a boolean in YAML 1.1
				name = `"n"`
			}
			schema := g.schemaOf(f.Type())
			if g.inResponse && !strings.Contains(options, "omit") {
				required = append(required, name)
				if _, ok := f.Type().(*types.Pointer); ok {
					schema = `anyOf: [{` + schema + `}, {type: "null"}]`
				}
			}
			if comment := g.comments[f.Pos()]; comment != "" {
				schema = strings.TrimPrefix(fmt.Sprintf("%s, description: %q", schema, comment), ", ")
			}
			properties = append(properties, name+": {"+schema+"}")
		}
	}
	return required, properties
}
