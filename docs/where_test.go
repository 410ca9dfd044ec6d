package docs_test

import (
	"go/ast"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
)

// TestWhere checks that every file named in docs/design/where.md exists and contains the identifiers that
// follow it.
func TestWhere(t *testing.T) {
	enterRoot(t)
	const page = "docs/design/where.md"
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	rows := 0
	for line := range strings.Lines(string(text)) {
		question, answer, _ := strings.Cut(strings.TrimPrefix(line, "| "), " | ")
		if !strings.HasSuffix(question, "?") {
			continue
		}
		rows++
		var file string
		var names map[string]bool
		for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(answer, -1) {
			name := m[1]
			if path.Ext(name) == ".go" {
				file, names = name, identifiers(t, name)
			} else if !names[name] {
				t.Errorf("%s: got no %s in %q, want it there", question, name, file)
			}
		}
		if file == "" {
			t.Errorf("%s: got an answer without a file, want one", question)
		}
	}
	if rows == 0 {
		t.Errorf("%s has no questions", page)
	}
}

// identifiers returns the identifiers in a Go file. For a doc.go it adds the words of the package comment.
func identifiers(t *testing.T, file string) map[string]bool {
	t.Helper()
	names := make(map[string]bool)
	syntax := gosource.Parse(t, file)
	for n := range ast.Preorder(syntax) {
		if id, ok := n.(*ast.Ident); ok {
			names[id.Name] = true
		}
	}
	if path.Base(file) == "doc.go" {
		for _, word := range regexp.MustCompile(`\w+`).FindAllString(syntax.Doc.Text(), -1) {
			names[word] = true
		}
	}
	return names
}

// TestFolders compares folders with the tables of the pages that introduce them.
func TestFolders(t *testing.T) {
	enterRoot(t)
	for _, c := range []struct{ page, dir string }{
		{"docs/design/overview.md", "."},
		{"docs/design/strong.md", "consensus"},
	} {
		text, err := os.ReadFile(c.page)
		if err != nil {
			t.Fatal(err)
		}
		named := make(map[string]bool)
		for line := range strings.Lines(string(text)) {
			if !strings.HasPrefix(line, "| `") {
				continue
			}
			for _, m := range regexp.MustCompile("`([a-z]+)/`").FindAllStringSubmatch(strings.Split(line, "|")[1], -1) {
				named[m[1]] = true
				if _, err := os.Stat(filepath.Join(c.dir, m[1])); err != nil {
					t.Errorf("%s: %v", c.page, err)
				}
			}
		}
		sources, err := filepath.Glob(c.dir + "/*/*.go")
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range sources {
			if folder := filepath.Base(filepath.Dir(file)); !named[folder] {
				t.Errorf("%s does not name %s/", c.page, folder)
			}
		}
	}
}

// TestPaths checks that the paths in the design pages and CONTRIBUTING.md exist.
func TestPaths(t *testing.T) {
	enterRoot(t)
	pages, err := filepath.Glob("docs/design/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range append(pages, "CONTRIBUTING.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile("`([a-z]+)(/[^` ]*)`").FindAllStringSubmatch(string(text), -1) {
			if _, err := os.Stat(m[1]); err != nil {
				continue // no folder of the repository
			}
			if _, err := os.Stat(m[1] + m[2]); err != nil {
				t.Errorf("%s: %v", page, err)
			}
		}
	}
}
