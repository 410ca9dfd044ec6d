package display

import (
	"strings"
	"testing"
)

func TestDiff(t *testing.T) {
	long := strings.Repeat("x", 300)
	for name, c := range map[string]struct{ before, after, want string }{
		"short":     {"a", "b", ""},
		"lines":     {long[:70] + "\ngood\nend", long[:70] + "\nbad\nend", "@@ line 1| " + long[:70] + "|-good|+bad| end"},
		"long line": {long + "good", long + "bad", "@@ line 1|-..." + long[:49] + "good|+..." + long[:49] + "bad"},
		"JSON":      {`{"a":"` + long[:70] + `","b":1}`, `{"a":"` + long[:70] + `","b":2}`, `@@ line 1| {|   "a": "` + long[:70] + `",|-  "b": 1|+  "b": 2| }`},
		"binary":    {long + "\x00", long, "binary: 301 bytes before, 300 bytes after"},
		"many":      {"", strings.Repeat("x\n", 50), "@@ line 1" + strings.Repeat("|+x", 19) + "|... and 31 more lines"},
	} {
		if got := strings.Join(Diff([]byte(c.before), []byte(c.after)), "|"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
