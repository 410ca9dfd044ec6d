package textfile

import (
	"strings"
	"testing"
)

func TestRead(t *testing.T) {
	const limit = 6
	for raw, want := range map[string]string{
		"a\xff":                                  "a\xff",
		"\ufeffabcdef":                           "abcdef",
		"\xff\xfea\x00b\x00c\x00d\x00e\x00f\x00": "abcdef",
		"\xfe\xff\x00a\xd8\x3d\xde\x00":          "a😀",
		"\xff\xfe\n\x00\x3d\xd8a\x00":            "line 2: invalid or truncated UTF-16; save the file as UTF-8",
		"\xff\xfea":                              "line 1: invalid or truncated UTF-16; save the file as UTF-8",
		"\xff\xfe\x00\x00a\x00\x00\x00":          "the file is UTF-32; save it as UTF-8",
		"abcdefg":                                "too long",
		"\xff\xfe" + strings.Repeat("\x3d\xd8\x00\xde", 99): "too long",
	} {
		text, err := Read(strings.NewReader(raw), limit)
		got := string(text)
		if err != nil {
			got = err.Error()
		} else if len(text) > limit {
			got = "too long"
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", raw, got, want)
		}
	}
}
