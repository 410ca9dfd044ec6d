package lua

import (
	"strings"
)

// patternLibrary returns the string functions that take a pattern.
func patternLibrary() library {
	return library{"find": stringFind, "match": stringMatch, "gmatch": stringGmatch, "gfind": stringGmatch, "gsub": stringGsub}
}

// newMatcher returns a matcher for the first argument.
func (s *sandbox) newMatcher() *matcher {
	return &matcher{s: s, subject: s.checkString(1)}
}

// initialOffset returns the offset at which find and match start.
func (m *matcher) initialOffset() int {
	return min(max(absolute(optional(m.s, 3, m.s.checkPosition, 1), len(m.subject))-1, 0), len(m.subject))
}

// capture returns a capture of the latest match, which has the given bounds. If the pattern
// has no captures, the first one is the whole match.
func (m *matcher) capture(i, start, end int) value {
	m.s.alloc(stringCost)
	if i < len(m.captures) {
		start, end = m.captures[i].start, m.captures[i].end
	} else if i > 0 {
		m.s.libraryError("invalid capture index")
	}
	switch end {
	case openCapture:
		m.s.libraryError("unfinished capture")
	case positionCapture:
		return float64(start + 1)
	}
	return m.subject[start:end]
}

// captured returns the captures of the latest match.
func (m *matcher) captured() []value {
	values := make([]value, len(m.captures))
	for i := range values {
		values[i] = m.capture(i, 0, 0)
	}
	return values
}

// capturedOrWhole returns the captures, or the whole match if the pattern has none.
func (m *matcher) capturedOrWhole(start, end int) []value {
	if len(m.captures) == 0 {
		m.captures = append(m.captures, capture{start, end})
	}
	return m.captured()
}

func stringFind(s *sandbox) int {
	m, pattern := s.newMatcher(), s.checkString(2)
	start, end := m.initialOffset(), 0
	if isTrue(s.arg(4)) || !strings.ContainsAny(beforeNUL(pattern), "^$*+?.([%-") {
		if start = m.index(pattern, start); start == noMatch {
			return s.results(nil)
		}
		end = start + len(pattern)
	} else {
		pattern, anchored := strings.CutPrefix(beforeNUL(pattern), "^")
		if start, end = m.find(pattern, start, anchored); start == noMatch {
			return s.results(nil)
		}
	}
	return s.results(float64(start+1), float64(end)) + s.results(m.captured()...)
}

// index returns the offset of the first occurrence of text at or after from, or noMatch.
// It passes only the start of text to strings.Index, which can take quadratic time and
// cannot be interrupted.
func (m *matcher) index(text string, from int) int {
	head := text[:min(len(text), bytesPerStep)]
	for ; ; from++ {
		offset := strings.Index(m.subject[from:], head)
		if offset < 0 {
			m.s.scan(len(m.subject) - from)
			return noMatch
		}
		m.s.scan(offset + len(text))
		if from += offset; strings.HasPrefix(m.subject[from:], text) {
			return from
		}
	}
}

func stringMatch(s *sandbox) int {
	m := s.newMatcher()
	pattern, anchored := strings.CutPrefix(beforeNUL(s.checkString(2)), "^")
	start, end := m.find(pattern, m.initialOffset(), anchored)
	if start == noMatch {
		return s.results(nil)
	}
	return s.results(m.capturedOrWhole(start, end)...)
}

// matcherCost is the size of a matcher with all its captures, in bytes.
const matcherCost = 1024

func stringGmatch(s *sandbox) int {
	m, pattern, from := s.newMatcher(), beforeNUL(s.checkString(2)), 0
	s.alloc(closureCost + matcherCost)
	return s.results(&function{builtin: func(s *sandbox) int {
		start, end := m.find(pattern, from, false)
		if start == noMatch {
			return 0
		}
		from = max(end, start+1)
		return s.results(m.capturedOrWhole(start, end)...)
	}})
}

func stringGsub(s *sandbox) int {
	m := s.newMatcher()
	pattern, anchored := strings.CutPrefix(beforeNUL(s.checkString(2)), "^")
	limit := optional(s, 4, s.checkInt, len(m.subject)+1)
	switch s.arg(3).(type) {
	case string, float64, *table, *function:
	default:
		s.argError(3, "string/function/table expected")
	}
	if anchored {
		limit = min(limit, 1)
	}
	out := buffer{meter: s.meter}
	count, copied := 0, 0
	for from := 0; count < limit; count++ {
		start, end := m.find(pattern, from, anchored)
		if start == noMatch {
			break
		}
		out.write(m.subject[copied:start])
		m.replace(&out, s.arg(3), start, end)
		copied, from = end, max(end, start+1)
	}
	out.write(m.subject[copied:])
	return s.results(out.value(), float64(count))
}

// replace writes the replacement for the latest match.
func (m *matcher) replace(out *buffer, replacement value, start, end int) {
	if template, ok := toString(replacement); ok {
		m.expand(out, template, start, end)
		return
	}
	var v value
	if t, ok := replacement.(*table); ok {
		v = m.s.index(t, m.capture(0, start, end), origin{})
	} else {
		v = m.s.call(replacement, m.capturedOrWhole(start, end)...)
	}
	switch text, ok := toString(v); {
	case ok:
		out.write(text)
	case !isTrue(v):
		out.write(m.subject[start:end])
	default:
		m.s.libraryError("invalid replacement value (a %s)", typeName(v))
	}
}

// expand writes a template in which %0 stands for the whole match, and %1 to %9 for captures.
func (m *matcher) expand(out *buffer, template string, start, end int) {
	for {
		m.s.work(1)
		literal, rest, found := strings.Cut(template, "%")
		if out.write(literal); !found {
			return
		} else if rest == "" {
			rest = "\x00" // Lua 5.1 reads the string's terminator
		}
		switch c := rest[0]; {
		case c == '0':
			out.write(m.subject[start:end])
		case isDigit(c):
			text, _ := toString(m.capture(int(c-'1'), start, end))
			out.write(text)
		default:
			out.write(rest[:1])
		}
		template = rest[1:]
	}
}
