//go:build integration

package failpoint

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// needed is a symbol of this package that another one calls, and not one that stands for what was inlined.
var needed = regexp.MustCompile(` U github\.com/meshkv/meshkv/internal/failpoint\.[^.]`)

// Without the tag no package of the product refers to this one, wherever its points are: also in closures, which
// the compiler inlines less.
func TestNobodyCalls(t *testing.T) {
	referring := func(tags string, patterns ...string) (found []string) {
		format := `{{range .Imports}}{{if eq . "github.com/meshkv/meshkv/internal/failpoint"}}{{$.ImportPath}} {{$.Export}}{{"\n"}}{{end}}{{end}}`
		out, err := exec.Command("go", append([]string{"list", "-export", "-tags", tags, "-f", format}, patterns...)...).Output()
		if err != nil {
			t.Fatalf("go list: %v", err)
		}
		if len(out) == 0 {
			t.Fatal("no package has points")
		}
		for line := range strings.Lines(string(out)) {
			name, archive, _ := strings.Cut(strings.TrimSpace(line), " ")
			symbols, err := exec.Command("go", "tool", "nm", archive).Output()
			if err != nil {
				t.Fatalf("go tool nm %s: %v", name, err)
			}
			if needed.Match(symbols) {
				found = append(found, name)
			}
		}
		return found
	}
	if found := referring("", "../../cmd/...", "../../consensus/...", "../../gossip/...", "../durable", "../../keyspace", "../../node/...", "../../storage"); len(found) > 0 {
		t.Errorf("these packages refer to it: %v", found)
	}
	if found := referring("failpoints", "../durable"); len(found) != 1 {
		t.Errorf("with the tag %v do: this test sees nothing", found)
	}
}

// Without the tag nothing is left of a point: a function with three of them has the machine code of one without.
func TestNothingIsLeft(t *testing.T) {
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
					out.WriteString(strings.Join(f[2:], " ") + "\n") // without line and address
				}
			}
			if out.Len() == 0 {
				t.Fatalf("main.%s was not found", name)
			}
			return out.String()
		}
		for line := range strings.Lines(run("tool", "nm", binary)) {
			if strings.Contains(line, "internal/failpoint.") {
				symbols += line
			}
		}
		return code("with"), code("without"), symbols
	}
	if with, without, symbols := probe(""); with != without || symbols != "" {
		t.Errorf("this is left:\n%s\nof a function without failpoints:\n%s\nsymbols: %s", with, without, symbols)
	}
	if with, without, symbols := probe("failpoints"); with == without || symbols == "" {
		t.Error("with the tag nothing is there either: this test sees nothing")
	}
}
