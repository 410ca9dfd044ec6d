package lua

import (
	"strings"
)

const (
	maxCaptures = 32
	// maxMatchDepth limits the matcher's recursion, which grows with the number of
	// quantifiers and captures in the pattern.
	maxMatchDepth = 200

	noMatch = -1

	// Special values of capture.end.
	openCapture     = -1
	positionCapture = -2
)

type capture struct{ start, end int }

// A matcher matches a Lua pattern (Lua 5.1 Reference Manual, §5.4.1) by backtracking. That
// can take exponential time, so every attempt counts against the script's limits.
type matcher struct {
	s        *sandbox
	subject  string
	captures []capture
}

// find returns the bounds of the first match that starts at or after from. If anchored is
// true, the match must start at from.
func (m *matcher) find(pattern string, from int, anchored bool) (start, end int) {
	for start = from; start <= len(m.subject); start++ {
		m.captures = m.captures[:0]
		if end = m.match(pattern, start, 0); end != noMatch {
			return start, end
		}
		if anchored {
			break
		}
	}
	return noMatch, noMatch
}

// match returns the end of a match of pattern at the offset at, or noMatch.
func (m *matcher) match(pattern string, at, depth int) int {
	if depth > maxMatchDepth {
		m.s.libraryError("pattern too complex")
	}
	for at != noMatch {
		m.s.work(1)
		switch {
		case pattern == "":
			return at
		case pattern == "$":
			if at == len(m.subject) {
				return at
			}
			return noMatch
		case strings.HasPrefix(pattern, "()"):
			return m.startCapture(pattern[2:], capture{at, positionCapture}, depth)
		case pattern[0] == '(':
			return m.startCapture(pattern[1:], capture{at, openCapture}, depth)
		case pattern[0] == ')':
			return m.endCapture(pattern[1:], at, depth)
		case strings.HasPrefix(pattern, "%b"):
			if len(pattern) < 4 {
				m.s.libraryError("unbalanced pattern")
			}
			at, pattern = m.balanced(pattern[2], pattern[3], at), pattern[4:]
		case strings.HasPrefix(pattern, "%f"):
			at, pattern = m.frontier(pattern[2:], at)
		case len(pattern) > 1 && pattern[0] == '%' && isDigit(pattern[1]):
			at, pattern = m.backReference(int(pattern[1])-'1', at), pattern[2:]
		default:
			class, rest := m.cutClass(pattern)
			if rest != "" && strings.IndexByte("?*+-", rest[0]) >= 0 {
				return m.repeat(class, rest[0], rest[1:], at, depth)
			}
			if !m.accepts(class, at) {
				return noMatch
			}
			at, pattern = at+1, rest
		}
	}
	return noMatch
}

// repeat matches a class with a quantifier, followed by the pattern rest.
func (m *matcher) repeat(class string, quantifier byte, rest string, at, depth int) int {
	if quantifier == '-' {
		for ; ; at++ {
			if end := m.match(rest, at, depth+1); end != noMatch || !m.accepts(class, at) {
				return end
			}
		}
	}
	count, least := 0, 0
	if quantifier == '+' {
		least = 1
	}
	for (quantifier != '?' || count == 0) && m.accepts(class, at+count) {
		count++
	}
	for ; count >= least; count-- {
		if end := m.match(rest, at+count, depth+1); end != noMatch {
			return end
		}
	}
	return noMatch
}

func (m *matcher) startCapture(rest string, c capture, depth int) int {
	if len(m.captures) == maxCaptures {
		m.s.libraryError("too many captures")
	}
	m.captures = append(m.captures, c)
	end := m.match(rest, c.start, depth+1)
	if end == noMatch {
		m.captures = m.captures[:len(m.captures)-1]
	}
	return end
}

func (m *matcher) endCapture(rest string, at, depth int) int {
	i := len(m.captures) - 1
	for i >= 0 && m.captures[i].end != openCapture {
		i--
	}
	if i < 0 {
		m.s.libraryError("invalid pattern capture")
	}
	m.captures[i].end = at
	end := m.match(rest, at, depth+1)
	if end == noMatch {
		m.captures[i].end = openCapture
	}
	return end
}

func (m *matcher) balanced(opening, closing byte, at int) int {
	if at == len(m.subject) || m.subject[at] != opening {
		return noMatch
	}
	for i, open := at+1, 1; i < len(m.subject); i++ {
		m.s.work(1)
		switch m.subject[i] {
		case closing:
			if open--; open == 0 {
				return i + 1
			}
		case opening:
			open++
		}
	}
	return noMatch
}

// frontier matches %f, whose set starts pattern. The subject counts as surrounded by zero bytes.
func (m *matcher) frontier(pattern string, at int) (end int, rest string) {
	if !strings.HasPrefix(pattern, "[") {
		m.s.libraryError("missing '[' after '%%f' in pattern")
	}
	set, rest := m.cutClass(pattern)
	var before, after byte
	if at > 0 {
		before = m.subject[at-1]
	}
	if at < len(m.subject) {
		after = m.subject[at]
	}
	if inSet(set, before) || !inSet(set, after) {
		return noMatch, rest
	}
	return at, rest
}

func (m *matcher) backReference(index, at int) int {
	if index < 0 || index >= len(m.captures) || m.captures[index].end == openCapture {
		m.s.libraryError("invalid capture index")
	}
	c := m.captures[index]
	if c.end == positionCapture {
		return noMatch
	}
	m.s.scan(c.end - c.start)
	if !strings.HasPrefix(m.subject[at:], m.subject[c.start:c.end]) {
		return noMatch
	}
	return at + c.end - c.start
}

// cutClass splits a pattern after its first character class, such as "a", "%d" or "[^,]".
func (m *matcher) cutClass(pattern string) (class, rest string) {
	switch pattern[0] {
	case '%':
		if len(pattern) == 1 {
			m.s.libraryError("malformed pattern (ends with '%%')")
		}
		return pattern[:2], pattern[2:]
	case '[':
		first := 1 // the first member of the set may be a closing bracket
		if strings.HasPrefix(pattern, "[^") {
			first = 2
		}
		for i := first; i < len(pattern); i++ {
			if pattern[i] == '%' {
				i++
			} else if pattern[i] == ']' && i > first {
				m.s.work(i / 8)
				return pattern[:i+1], pattern[i+1:]
			}
		}
		m.s.libraryError("malformed pattern (missing ']')")
	}
	return pattern[:1], pattern[1:]
}

// accepts reports whether the subject has a byte of the class at the offset at.
func (m *matcher) accepts(class string, at int) bool {
	if at == len(m.subject) {
		return false
	}
	m.s.work(1 + len(class)/8)
	switch c := m.subject[at]; class[0] {
	case '.':
		return true
	case '%':
		return inClass(class[1], c)
	case '[':
		return inSet(class, c)
	default:
		return class[0] == c
	}
}

// inSet reports whether c is in a set, which includes its brackets.
func inSet(set string, c byte) bool {
	set, negated := strings.CutPrefix(set[1:len(set)-1], "^")
	for found := false; set != ""; {
		switch {
		case set[0] == '%' && len(set) > 1:
			found, set = inClass(set[1], c), set[2:]
		case len(set) > 2 && set[1] == '-':
			found, set = set[0] <= c && c <= set[2], set[3:]
		default:
			found, set = set[0] == c, set[1:]
		}
		if found {
			return !negated
		}
	}
	return negated
}

func isDigit(c byte) bool  { return '0' <= c && c <= '9' }
func isLetter(c byte) bool { return 'a' <= c|0x20 && c|0x20 <= 'z' }

// inClass reports whether c matches a percent sign followed by name. A capital letter
// names the complement of a class.
func inClass(name, c byte) bool {
	var in bool
	switch name | 0x20 {
	case 'a':
		in = isLetter(c)
	case 'c':
		in = c < ' ' || c == 0x7f
	case 'd':
		in = isDigit(c)
	case 'l':
		in = 'a' <= c && c <= 'z'
	case 'p':
		in = ' ' < c && c < 0x7f && !isLetter(c) && !isDigit(c)
	case 's':
		in = strings.IndexByte(whitespace, c) >= 0
	case 'u':
		in = 'A' <= c && c <= 'Z'
	case 'w':
		in = isLetter(c) || isDigit(c)
	case 'x':
		in = isDigit(c) || 'a' <= c|0x20 && c|0x20 <= 'f'
	case 'z':
		in = c == 0
	default:
		return name == c
	}
	return in == (name >= 'a')
}
