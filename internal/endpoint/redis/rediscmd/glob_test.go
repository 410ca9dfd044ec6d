package rediscmd

import "testing"

func TestMatch(t *testing.T) {
	for _, c := range []struct {
		pattern, s string
		want       bool
	}{
		{"*", "", true}, {"*", "abc", true}, {"a*c", "abbc", true}, {"a*c", "abcd", false}, {"a?c", "abc", true}, {"a?c", "ac", false},
		{"[a-c]x", "bx", true}, {"[c-a]x", "bx", true}, {"[^a-c]x", "bx", false}, {"[^a-c]x", "dx", true}, {"[ab", "a", true}, {`\*`, "*", true}, {`\*`, "a", false},
		{"a*b*c", "aXbYbZc", true}, {"", "", true}, {"", "a", false}, {"a**", "a", true}, {`[\]]`, "]", true}, {"[a-]", "-", true},
	} {
		if got := Match(c.pattern, c.s); got != c.want {
			t.Errorf("Match(%q, %q): got %v, want %v", c.pattern, c.s, got, c.want)
		}
	}
}

// Every string that matches a pattern starts with the pattern's literal prefix.
func FuzzLiteral(f *testing.F) {
	f.Add("a[b]*", "ab")
	f.Add(`a\*b?`, "a*bc")
	f.Fuzz(func(t *testing.T, pattern, s string) {
		prefix, whole := Literal(pattern)
		if Match(pattern, s) && (len(s) < len(prefix) || s[:len(prefix)] != prefix || whole && s != prefix) {
			t.Errorf("%q matches %q, which does not begin with %q", pattern, s, prefix)
		}
	})
}
