package lean

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
)

// The linker keeps the initialization of every imported package, so a part is only left out if
// no file imports its library.
func TestTagsRemoveImports(t *testing.T) {
	imports := func(tag string) string {
		return string(gosource.List(t, "-deps", "-tags", tag, "../../node"))
	}
	all, lean := imports(""), imports("meshkv_lean")
	for tag, packages := range map[string][]string{
		"meshkv_nometrics": {"github.com/prometheus/", "google.golang.org/protobuf/proto"},
		"meshkv_noschema":  {"github.com/santhosh-tekuri/jsonschema"},
		"meshkv_nohttp":    {"github.com/meshkv/meshkv/ui"},
	} {
		tagged := imports(tag)
		for _, p := range packages {
			if !strings.Contains(all, p) {
				t.Errorf("node does not import %s: update the test", p)
			}
			if strings.Contains(tagged, p) || strings.Contains(lean, p) {
				t.Errorf("node imports %s despite the tag %s or meshkv_lean", p, tag)
			}
		}
	}
}
