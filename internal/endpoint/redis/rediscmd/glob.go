package rediscmd

import "strings"

// Match reports whether s matches a Redis glob pattern. * matches any bytes, ? one
// byte, [a-c] one byte in the class, and [^a-c] one byte outside it; \ escapes the next
// byte. It takes at most len(s) * len(pattern) steps.
func Match(pattern, s string) bool {
	p, i := 0, 0
	star, from := -1, 0 // for backtracking: star is the pattern index after the last *, from is where that * stops matching in s
	for i < len(s) {
		if p < len(pattern) && pattern[p] == '*' {
			p++
			star, from = p, i
			continue
		}
		if n, ok := matchByte(pattern[p:], s[i]); ok {
			p, i = p+n, i+1
			continue
		}
		if star < 0 {
			return false
		}
		from++
		p, i = star, from
	}
	return strings.Trim(pattern[p:], "*") == ""
}

// matchByte matches the first item of pattern, which must not be *, against b. It also
// returns the item's length.
func matchByte(pattern string, b byte) (n int, ok bool) {
	if pattern == "" {
		return 0, false
	}
	switch pattern[0] {
	case '?':
		return 1, true
	case '\\':
		if len(pattern) > 1 {
			return 2, pattern[1] == b
		}
	case '[':
		return matchClass(pattern, b)
	}
	return 1, pattern[0] == b
}

func matchClass(pattern string, b byte) (n int, ok bool) {
	n = 1
	not := n < len(pattern) && pattern[n] == '^'
	if not {
		n++
	}
	for n < len(pattern) && pattern[n] != ']' {
		if pattern[n] == '\\' && n+1 < len(pattern) {
			n++
		}
		from, to := pattern[n], pattern[n]
		if n+2 < len(pattern) && pattern[n+1] == '-' && pattern[n+2] != ']' {
			to = pattern[n+2]
			n += 2
		}
		ok = ok || min(from, to) <= b && b <= max(from, to)
		n++
	}
	return min(n+1, len(pattern)), ok != not
}

// Literal returns the literal prefix that all matches of pattern start with. The result
// whole is true if the pattern has no wildcards.
func Literal(pattern string) (prefix string, whole bool) {
	var b strings.Builder
	for i := 0; i < len(pattern); i++ {
		switch pattern[i] {
		case '*', '?', '[':
			return b.String(), false
		case '\\':
			if i+1 < len(pattern) {
				i++
			}
		}
		b.WriteByte(pattern[i])
	}
	return b.String(), true
}
