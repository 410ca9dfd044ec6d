package commands

import (
	"go/ast"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// readDoc returns the text of a page under docs/, or "" if the page does not exist.
func readDoc(t *testing.T, page string) string {
	t.Helper()
	return manual.Read(t, filepath.Join("../../../docs", page))
}

var (
	span     = regexp.MustCompile("`([^`]+)`")
	longFlag = regexp.MustCompile(`--[a-z][a-z-]+`)
)

// firstCells returns the code spans in the first cell of each table row of a page.
func firstCells(page string) (spans []string) {
	for line := range strings.Lines(page) {
		if !strings.HasPrefix(line, "| `") {
			continue
		}
		cell, _, _ := strings.Cut(line[2:], " | ")
		for _, m := range span.FindAllStringSubmatch(cell, -1) {
			spans = append(spans, strings.TrimPrefix(m[1], "meshkv "))
		}
	}
	return spans
}

// rootForDocs returns the command tree, independent of the environment.
func rootForDocs() *cobra.Command {
	return newApp(strings.NewReader(""), io.Discard, io.Discard, func(string) (string, bool) { return "", false }).rootCommand()
}

// TestVariablesAreDocumented compares the environment variables that are not settings
// with the table in docs/reference/configuration.md.
func TestVariablesAreDocumented(t *testing.T) {
	_, table, _ := strings.Cut(readDoc(t, "reference/configuration.md"), "\n## Other variables\n")
	got := firstCells(table)
	var want []string
	variable := regexp.MustCompile(`^(GO|OTEL_)[A-Z_]+$`)
	for _, files := range []string{"*.go", "../agent/*.go", "../traces/*.go"} {
		gosource.Inspect(t, files, func(n ast.Node) {
			if s, ok := gosource.String(n); ok && variable.MatchString(s) {
				want = append(want, s)
			}
		})
	}
	slices.Sort(got)
	slices.Sort(want)
	if want = slices.Compact(want); !slices.Equal(got, want) {
		t.Errorf("docs/reference/configuration.md has the variables %q, want %q", got, want)
	}
}

// TestExitCodesAreDocumented compares the exit codes with the table of docs/reference/cli.md.
func TestExitCodesAreDocumented(t *testing.T) {
	_, table, _ := strings.Cut(readDoc(t, "reference/cli.md"), "## Exit codes")
	table, _, _ = strings.Cut(table, "\n## ")
	var got []int
	for _, m := range regexp.MustCompile(`(?m)^\| (\d+) \|`).FindAllStringSubmatch(table, -1) {
		code, _ := strconv.Atoi(m[1])
		got = append(got, code)
	}
	want := []int{codeOK, codeError, codeUsage, codeNotFound, codeConflict, codeUnavailable, codeDenied, codeTimeout, codeInterrupted}
	if !slices.Equal(got, want) {
		t.Errorf("docs/reference/cli.md has the exit codes %d, want %d", got, want)
	}
}

// problemCodes returns the codes of all problems, in the order of their declarations.
func problemCodes(t *testing.T) (codes []string) {
	gosource.Inspect(t, "../../../internal/model/problem/code.go", func(n ast.Node) {
		if spec, ok := n.(*ast.ValueSpec); ok {
			code, _ := gosource.String(spec.Values[0])
			codes = append(codes, code)
		}
	})
	return codes
}

// TestProblemsAreDocumented compares the codes of problems with the tables of docs/reference/warnings.md.
func TestProblemsAreDocumented(t *testing.T) {
	tables := readDoc(t, "reference/warnings.md")
	// The codes are in the second column, so remove the first.
	documented := firstCells(regexp.MustCompile(`(?m)^\|[^|]*`).ReplaceAllString(tables, ""))
	codes := problemCodes(t)
	for _, code := range codes {
		if !slices.Contains(documented, code) {
			t.Errorf("docs/reference/warnings.md has no row for %s", code)
		}
	}
	for _, code := range documented {
		if !slices.Contains(codes, code) {
			t.Errorf("docs/reference/warnings.md names %s, which is not the code of a problem", code)
		}
	}
}

// TestExamplesNameCommands checks that every example in the docs uses an existing
// command and existing flags.
func TestExamplesNameCommands(t *testing.T) {
	var pages []string
	for _, pattern := range []string{"../../../*.md", "../../../docs/*.md", "../../../docs/*/*.md", "../../../examples/*/*.md"} {
		found, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		pages = append(pages, found...)
	}
	root := rootForDocs()
	root.InitDefaultHelpCmd()
	example := regexp.MustCompile(`\bmeshkv ([a-z][^|;&)']*)`)
	seen := 0
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for i, block := range strings.Split(string(text), "\n```") {
			code := strings.Split(block, "\n")
			if i%2 == 0 {
				code = code[:0]
				for _, m := range span.FindAllStringSubmatch(block, -1) {
					code = append(code, m[1])
				}
			} else if code[0] == "text" && filepath.Base(page) == "cli.md" { // a help text, which quotes commands
				code = literal.FindAllString(block, -1)
			}
			for _, line := range code {
				line = strings.ReplaceAll(line, "/var/lib/meshkv", "DIR") // the data directory is not a command
				for _, m := range example.FindAllStringSubmatch(line, -1) {
					seen++
					own, _, _ := strings.Cut(m[1], " -- ")
					own, _, _ = strings.Cut(own, " # ")
					cmd, rest, err := root.Find(strings.Fields(own))
					if err != nil || cmd == root || len(rest) > 0 && !cmd.Runnable() {
						t.Errorf("%s: there is no command for 'meshkv %s'", page, m[1])
						continue
					}
					for _, f := range longFlag.FindAllString(own, -1) {
						if f != "--help" && cmd.Flag(f[2:]) == nil && cmd.InheritedFlags().Lookup(f[2:]) == nil {
							t.Errorf("%s: 'meshkv %s' has no flag %s", page, m[1], f)
						}
					}
				}
			}
		}
	}
	if seen < 100 {
		t.Errorf("got %d examples, want at least 100", seen)
	}
}
