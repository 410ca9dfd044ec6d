package display

import (
	"runtime"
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
		"far pair":  {long + "good\n" + strings.Repeat("a\n", 50), long + "bad\n", "@@ line 1|-..." + long[:49] + "good" + strings.Repeat("|-a", 18) + "|... and 33 more lines"},
		"many":      {"", strings.Repeat("x\n", 50), "@@ line 1" + strings.Repeat("|+x", 19) + "|... and 31 more lines"},
	} {
		if got := strings.Join(Diff([]byte(c.before), []byte(c.after)), "|"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// A node computes diffs for the web UI, so no value may make them costly.
func TestDiffNeedsLittleMemory(t *testing.T) {
	nested := func(item string) string {
		return strings.Repeat("[", 500) + strings.Repeat(item+",", 100_000) + `"]"` + strings.Repeat("]", 500)
	}
	for name, values := range map[string][2]string{
		"short lines": {strings.Repeat("a\n", 750_000), strings.Repeat("b\n", 750_000)},
		"nested JSON": {nested("1"), nested("2")},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		lines := Diff([]byte(values[0]), []byte(values[1]))
		runtime.ReadMemStats(&after)
		if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 48 || len(lines) == 0 {
			t.Errorf("%s: allocated %d MiB for %d lines, want at most 48", name, mib, len(lines))
		}
	}
}
