package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

// maxMethods is the number of methods above which a type must not grow.
const maxMethods = 100

// testCode matches the files that are not part of the product.
var testCode = regexp.MustCompile(`_test\.go$|^(\.ci|bench|compat|jepsen|internal/testutil)/`)

// errorTextFile is the only file of the product that may search or edit the text of an error.
const errorTextFile = "internal/base/oldmessage/oldmessage.go"

// errorTextAdvice identifies the rule that also applies to the code of the base commit.
const errorTextAdvice = "rewording the error would change this code's behavior; use errors.Is or errors.AsType, or package oldmessage"

// A violation is code that breaks a rule. It does not include the position, so that it
// stays the same when the code moves.
type violation struct {
	advice string
	code   string // with normalized white space
}

// A survey holds what the rules found in one version of the source.
type survey struct {
	violations map[violation][]token.Position
	methods    map[string]int // by directory and type name
}

func newSurvey() *survey {
	return &survey{violations: make(map[violation][]token.Position), methods: make(map[string]int)}
}

// add applies the rules to one file. Its name is relative to the repository root.
func (s *survey) add(name string, r io.Reader) error {
	source, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, source, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	record := func(advice string, spans []span) {
		for _, sp := range spans {
			start, end := fset.Position(sp.start), fset.Position(sp.end)
			v := violation{advice, strings.Join(strings.Fields(string(source[start.Offset:end.Offset])), " ")}
			s.violations[v] = append(s.violations[v], start)
		}
	}
	record("the condition does not use the statement's result; put the statement on its own line", unrelatedHeaders(file))
	if testCode.MatchString(name) {
		return nil
	}
	if path.Dir(name) != "internal/base/durable" {
		record("the test bed's disk would miss this fsync; use durable.SyncFile", directSyncs(file))
	}
	if name != errorTextFile {
		record(errorTextAdvice, errorTextUses(file))
	}
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
			receiver, _, _ := strings.Cut(types.ExprString(f.Recv.List[0].Type), "[")
			s.methods[path.Dir(name)+"."+strings.TrimPrefix(receiver, "*")]++
		}
	}
	return nil
}

// regressions describes each use of an error's text, each other violation that is more frequent
// in s than in base, and each large type that has grown.
func (s *survey) regressions(base *survey) []string {
	var reports []string
	for v, positions := range s.violations {
		var exempt []token.Position
		if v.advice != errorTextAdvice {
			exempt = base.violations[v]
		}
		if len(positions) <= len(exempt) {
			continue
		}
		added := make(map[string]int) // by file
		for _, p := range positions {
			added[p.Filename]++
		}
		for _, p := range exempt {
			added[p.Filename]--
		}
		for _, p := range positions {
			if added[p.Filename] > 0 {
				reports = append(reports, fmt.Sprintf("%v: %s\n\t%s", p, v.advice, v.code))
			}
		}
	}
	slices.Sort(reports)
	for _, name := range slices.Sorted(maps.Keys(s.methods)) {
		if limit := max(maxMethods, base.methods[name]); s.methods[name] > limit {
			reports = append(reports, fmt.Sprintf("%s has %d methods, but may have %d; move state and its methods into a type of their own", name, s.methods[name], limit))
		}
	}
	return reports
}
