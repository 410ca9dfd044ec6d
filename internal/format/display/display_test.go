package display

import (
	"strings"
	"testing"
)

func TestPrintable(t *testing.T) {
	for in, want := range map[string]string{
		"plain":         "plain",
		"häuser 家":      "häuser 家",
		"a\nb":          `a\nb`,
		"\x1b[31m":      `\x1b[31m`,
		"\xff\xfe":      `\xff\xfe`,
		"\u202egnp":     `\u202egnp`,
		"'quoted\"\\ ":  "'quoted\"\\ ",
		"\ufffd really": "\ufffd really",
	} {
		if got := Printable(in); got != want {
			t.Errorf("printable(%q): got %q, want %q", in, got, want)
		}
	}
}

func TestNumberFormatting(t *testing.T) {
	for n, want := range map[int]string{0: "0", 999: "999", 1000: "1,000", -1000: "-1,000", 123456: "123,456", 1234567: "1,234,567"} {
		if got := Thousands(n); got != want {
			t.Errorf("thousands(%d) is %s, want %s", n, got, want)
		}
	}
	for n, want := range map[int64]string{0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 10_240: "10 KiB", 1_023_999: "1.0 MiB", 98_765_432: "94 MiB", 1 << 42: "4.0 TiB"} {
		if got := Size(n); got != want {
			t.Errorf("size(%d) is %s, want %s", n, got, want)
		}
	}
}

func TestParseSize(t *testing.T) {
	for in, want := range map[string]uint64{"": 0, "1": 1, "64KiB": 64 << 10, "512MiB": 512 << 20, "2GiB": 2 << 30, "1TiB": 1 << 40} {
		if got, err := ParseSize(in); err != nil || got != want {
			t.Errorf("%q: got %d, %v; want %d", in, got, err, want)
		}
	}
	for _, in := range []string{"0", "-1", "2GB", "GiB", "1.5GiB", "99999999999TiB", "2 GiB"} {
		if got, err := ParseSize(in); err == nil {
			t.Errorf("%q: got %d", in, got)
		}
	}
}

func TestWriteJSONEscapesInvisibleCharacters(t *testing.T) {
	var b strings.Builder
	err := WriteJSON(&b, map[string]string{"\u202e": "<é😀\x7f\u009b\U000e0001>"})
	if want := `{"\u202e":"<é😀\u007f\u009b\udb40\udc01>"}` + "\n"; err != nil || b.String() != want {
		t.Errorf("got %q, %v, want %q", b.String(), err, want)
	}
}
