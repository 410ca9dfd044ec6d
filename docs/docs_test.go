// These tests check the links, tables, names and figures in all Markdown files of the repository.
package docs_test

import (
	"go/ast"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// enterRoot runs a test in the repository root, because the paths that the pages mention are relative to it.
// Go's test cache would miss a change of directory in TestMain, and then watch the wrong files.
func enterRoot(t *testing.T) { t.Chdir("..") }

// pages returns the Markdown files of the repository.
func pages(t *testing.T) []string {
	t.Helper()
	return files(t, func(path string) bool { return filepath.Ext(path) == ".md" })
}

// files returns the files of the repository that match. It skips the directories that hold third-party programs or build output.
func files(t *testing.T, match func(path string) bool) []string {
	t.Helper()
	var found []string
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (strings.HasPrefix(d.Name(), ".") && path != "." || path == "bin" || path == "dist" || path == "dist-docs" || d.Name() == "node_modules") {
			return filepath.SkipDir
		}
		if err == nil && !d.IsDir() && match(path) {
			found = append(found, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// prose returns the lines of a page outside code blocks, keyed by line number.
func prose(t *testing.T, page string) map[int]string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	lines, code := make(map[int]string), false
	for i, line := range strings.Split(string(text), "\n") {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			code = !code
		} else if !code {
			lines[i+1] = line
		}
	}
	return lines
}

var (
	codeSpan = regexp.MustCompile("`[^`]*`")
	link     = regexp.MustCompile(`\]\(([^()\s]+)\)`)
)

// anchors returns the anchors that GitHub generates for the headings of a page.
func anchors(t *testing.T, page string) map[string]bool {
	t.Helper()
	names := make(map[string]bool)
	for _, line := range prose(t, page) {
		heading := strings.TrimLeft(line, "#")
		if heading == line || !strings.HasPrefix(heading, " ") {
			continue
		}
		names[strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
				return unicode.ToLower(r)
			}
			return -1
		}, strings.TrimSpace(heading))] = true
	}
	return names
}

// TestLinks follows the links of all pages to files of the repository, and to headings in them.
func TestLinks(t *testing.T) {
	enterRoot(t)
	for _, page := range pages(t) {
		for n, line := range prose(t, page) {
			for _, m := range link.FindAllStringSubmatch(codeSpan.ReplaceAllString(line, ""), -1) {
				if strings.Contains(m[1], "://") {
					continue
				}
				path, anchor, _ := strings.Cut(m[1], "#")
				target := page
				if path != "" {
					target = filepath.Join(filepath.Dir(page), path)
				}
				if _, err := os.Stat(target); err != nil {
					t.Errorf("%s:%d links to %s: %v", page, n, m[1], err)
				} else if anchor != "" && !anchors(t, target)[anchor] {
					t.Errorf("%s:%d links to %s: the page has no such heading", page, n, m[1])
				}
			}
		}
	}
}

// TestPagesThatSourcesName checks the pages and headings that the code, the web UI, the chart, the alert rules and the
// other packaged files refer to, in messages or in comments. Such a reference starts with "docs/".
func TestPagesThatSourcesName(t *testing.T) {
	enterRoot(t)
	mention := regexp.MustCompile(`\b(docs/[\w/-]+\.(?:md|yaml))(?:#([\w-]+))?`)
	source := regexp.MustCompile(`\.(go|js|ts|html|yaml|json|tpl|txt|toml|conf|service|timer|sh)$`)
	mentions := 0
	for _, path := range files(t, func(path string) bool { return source.MatchString(path) && !strings.HasSuffix(path, "_test.go") }) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range mention.FindAllStringSubmatch(string(text), -1) {
			mentions++
			if _, err := os.Stat(m[1]); err != nil {
				t.Errorf("%s names %s: %v", path, m[0], err)
			} else if m[2] != "" && !anchors(t, m[1])[m[2]] {
				t.Errorf("%s names %s: the page has no such heading", path, m[0])
			}
		}
	}
	if mentions < 20 {
		t.Errorf("got %d references to pages, want at least 20", mentions)
	}
}

// TestPagesThatReleasesName keeps the pages that the messages and packaged files of released versions refer to.
func TestPagesThatReleasesName(t *testing.T) {
	enterRoot(t)
	for _, name := range []string{
		"cli.md", "concepts.md#data-types", "concepts.md#glossary", "consul.md", "limits.md", "network.md", "openapi.yaml",
		"operations.md", "redis.md", "runbooks.md", "troubleshooting.md#warnings", "types.md",
	} {
		page, anchor, _ := strings.Cut("docs/"+name, "#")
		if headings := anchors(t, page); anchor != "" && !headings[anchor] {
			t.Errorf("a released version names docs/%s, but the page has no such heading", name)
		}
	}
}

// TestGuideIsSelfContained checks that the index of the manual lists every page of the guide and the reference, and
// that no task of the guide needs a design page.
func TestGuideIsSelfContained(t *testing.T) {
	enterRoot(t)
	index := manual.Read(t, "docs/README.md")
	for _, page := range pages(t) {
		name, _ := strings.CutPrefix(filepath.ToSlash(page), "docs/")
		inGuide := strings.HasPrefix(name, "guide/")
		if (inGuide || strings.HasPrefix(name, "reference/")) && !strings.Contains(index, "]("+name+")") {
			t.Errorf("docs/README.md does not list %s", name)
		}
		if inGuide && strings.Contains(manual.Read(t, page), "design/") {
			t.Errorf("%s links to a design page", page)
		}
	}
}

// TestTables counts the cells of each row. An unescaped "|" ends a cell even inside a code span,
// and GitHub drops the excess cells.
func TestTables(t *testing.T) {
	enterRoot(t)
	cells := func(line string) int {
		return strings.Count(strings.ReplaceAll(strings.TrimSpace(line), `\|`, ""), "|") - 1
	}
	for _, page := range pages(t) {
		lines := prose(t, page)
		for n, line := range lines {
			if !strings.HasPrefix(line, "|") {
				continue
			}
			head := n
			for strings.HasPrefix(lines[head-1], "|") {
				head--
			}
			if n == head && !strings.HasPrefix(lines[n+1], "|-") {
				t.Errorf("%s:%d: the head of the table is not followed by a delimiter row", page, n)
			}
			if got, want := cells(line), cells(lines[head]); got != want {
				t.Errorf("%s:%d: got %d cells, want %d as in the head of the table", page, n, got, want)
			}
		}
	}
}

// TestGoPage checks that each Go block in docs/go is an excerpt of an example that is
// compiled and run. Of a whole program, it compares the body of main.
func TestGoPage(t *testing.T) {
	enterRoot(t)
	read := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(string(text), "\t", "")
	}
	examples := read("node/example_test.go") + read("client/example_test.go")
	var guide string
	for _, page := range files(t, func(path string) bool { return filepath.Dir(path) == filepath.Join("docs", "go") }) {
		guide += read(page)
	}
	blocks := strings.Split(guide, "```go\n")[1:]
	if len(blocks) == 0 {
		t.Fatal("docs/go has no Go code")
	}
	for _, block := range blocks {
		code, _, _ := strings.Cut(block, "```\n")
		if _, body, ok := strings.Cut(code, "func main() {\n"); ok {
			code = strings.TrimSuffix(body, "}\n")
		}
		if !strings.Contains(examples, code) {
			t.Errorf("this code in docs/go is in no example:\n%s", code)
		}
	}
}

// exported returns the names that a package declares. Fields and methods have the form Type.Name.
func exported(t *testing.T, dir string) map[string]bool {
	t.Helper()
	files, err := filepath.Glob(dir + "/*.go")
	if err != nil {
		t.Fatal(err)
	}
	names := make(map[string]bool)
	for _, path := range files {
		for _, decl := range gosource.Parse(t, path).Decls {
			switch d := decl.(type) {
			case *ast.FuncDecl:
				name := d.Name.Name
				if d.Recv != nil {
					name = strings.TrimPrefix(types.ExprString(d.Recv.List[0].Type), "*") + "." + name
				}
				names[name] = true
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					switch spec := spec.(type) {
					case *ast.ValueSpec:
						for _, n := range spec.Names {
							names[n.Name] = true
						}
					case *ast.TypeSpec:
						names[spec.Name.Name] = true
						members := new(ast.FieldList)
						switch kind := spec.Type.(type) {
						case *ast.StructType:
							members = kind.Fields
						case *ast.InterfaceType:
							members = kind.Methods
						}
						for _, f := range members.List {
							for _, n := range f.Names {
								names[spec.Name.Name+"."+n.Name] = true
							}
						}
					}
				}
			}
		}
	}
	return names
}

// TestGoNames checks that the client and node identifiers that the pages mention exist.
func TestGoNames(t *testing.T) {
	enterRoot(t)
	has := map[string]map[string]bool{"client": exported(t, "client"), "node": exported(t, "node")}
	name := regexp.MustCompile(`\b(client|node)\.([A-Z]\w*(?:\.[A-Z]\w*)?)`)
	for _, page := range pages(t) {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range name.FindAllStringSubmatch(string(text), -1) {
			if !has[m[1]][m[2]] {
				t.Errorf("%s: package %s has no %s", page, m[1], m[2])
			}
		}
	}
}
