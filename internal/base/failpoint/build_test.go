//go:build integration

package failpoint

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// undefinedSymbol matches a line of "go tool nm" that references a symbol of this
// package. It excludes the symbols that only describe inlined calls.
var undefinedSymbol = regexp.MustCompile(` U github\.com/meshkv/meshkv/internal/base/failpoint\.[^.]`)

// Without the build tag, no compiled product package references this one. That must
// also hold for failpoints in closures, where the compiler inlines less.
func TestNoReferencesWithoutTag(t *testing.T) {
	referring := func(tags string, patterns ...string) (found []string) {
		format := `{{range .Imports}}{{if eq . "github.com/meshkv/meshkv/internal/base/failpoint"}}{{$.ImportPath}} {{$.Export}}{{"\n"}}{{end}}{{end}}`
		out, err := exec.Command("go", append([]string{"list", "-export", "-tags", tags, "-f", format}, patterns...)...).Output()
		if err != nil {
			t.Fatalf("go list: %v", err)
		}
		if len(out) == 0 {
			t.Fatal("no package imports failpoint")
		}
		for line := range strings.Lines(string(out)) {
			name, archive, _ := strings.Cut(strings.TrimSpace(line), " ")
			symbols, err := exec.Command("go", "tool", "nm", archive).Output()
			if err != nil {
				t.Fatalf("go tool nm %s: %v", name, err)
			}
			if undefinedSymbol.Match(symbols) {
				found = append(found, name)
			}
		}
		return found
	}
	if found := referring("", "../../../cmd/...", "../../../consensus/...", "../../../gossip/...", "../durable", "../../../keyspace", "../../../node/...", "../../../storage"); len(found) > 0 {
		t.Errorf("these packages reference failpoint without the build tag: %v", found)
	}
	if found := referring("failpoints", "../durable"); len(found) != 1 {
		t.Errorf("with the build tag, got references from %v, want one package; the test cannot detect references", found)
	}
}

// Without the build tag, a function with three failpoints compiles to the same machine
// code as one without any.
func TestNoCodeWithoutTag(t *testing.T) {
	probe := func(tags string) (with, without, symbols string) {
		binary := filepath.Join(t.TempDir(), "probe")
		run := func(args ...string) string {
			t.Helper()
			out, err := exec.Command("go", args...).CombinedOutput()
			if err != nil {
				t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
			}
			return string(out)
		}
		run("build", "-tags", tags, "-o", binary, "./testdata/probe")
		code := func(name string) string {
			var out strings.Builder
			for line := range strings.Lines(run("tool", "objdump", "-s", `^main\.`+name+`$`, binary)) {
				if f := strings.Fields(line); len(f) > 3 && strings.HasPrefix(f[1], "0x") {
					out.WriteString(strings.Join(f[2:], " ") + "\n") // drop the line number and address
				}
			}
			if out.Len() == 0 {
				t.Fatalf("main.%s was not found", name)
			}
			return out.String()
		}
		for line := range strings.Lines(run("tool", "nm", binary)) {
			if strings.Contains(line, "internal/base/failpoint.") {
				symbols += line
			}
		}
		return code("with"), code("without"), symbols
	}
	if with, without, symbols := probe(""); with != without || symbols != "" {
		t.Errorf("failpoints left code or symbols behind; got:\n%s\nwant:\n%s\nsymbols: %s", with, without, symbols)
	}
	if with, without, symbols := probe("failpoints"); with == without || symbols == "" {
		t.Error("found no failpoint code with the build tag either; the test cannot detect it")
	}
}
