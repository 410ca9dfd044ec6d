package lua

import (
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// patternLibrary returns the string functions that take a pattern.
func (s *sandbox) patternLibrary() library {
	return library{"find": s.stringFind, "match": s.stringMatch, "gmatch": s.stringGmatch, "gsub": s.stringGsub}
}

// newMatcher returns a matcher for the first argument.
func (s *sandbox) newMatcher(L *glua.LState) *matcher {
	return &matcher{meter: s.meter, L: L, subject: checkString(L, 1)}
}

// initialOffset returns the offset at which find and match start.
func (m *matcher) initialOffset() int {
	return min(max(absolute(optInt(m.L, 3, 1), len(m.subject))-1, 0), len(m.subject))
}

// captured returns the captures of the latest match.
func (m *matcher) captured() []glua.LValue {
	m.meter.allocEach(m.L, len(m.captures), stringCost)
	values := make([]glua.LValue, len(m.captures))
	for i, c := range m.captures {
		switch c.end {
		case openCapture:
			m.L.RaiseError("unfinished capture")
		case positionCapture:
			values[i] = glua.LNumber(c.start + 1)
		default:
			values[i] = glua.LString(m.subject[c.start:c.end])
		}
	}
	return values
}

// capturedOrWhole returns the captures, or the whole match if the pattern has none.
func (m *matcher) capturedOrWhole(start, end int) []glua.LValue {
	if len(m.captures) == 0 {
		m.captures = append(m.captures, capture{start, end})
	}
	return m.captured()
}

func (s *sandbox) stringFind(L *glua.LState) int {
	m, pattern := s.newMatcher(L), checkString(L, 2)
	start, end := m.initialOffset(), 0
	if glua.LVAsBool(L.Get(4)) || !strings.ContainsAny(pattern, "^$*+?.([%-") {
		if start = m.index(pattern, start); start == noMatch {
			return results(L, glua.LNil)
		}
		end = start + len(pattern)
	} else {
		pattern, anchored := strings.CutPrefix(pattern, "^")
		if start, end = m.find(pattern, start, anchored); start == noMatch {
			return results(L, glua.LNil)
		}
	}
	return results(L, glua.LNumber(start+1), glua.LNumber(end)) + results(L, m.captured()...)
}

// index returns the offset of the first occurrence of text at or after from, or noMatch.
// It passes only the start of text to strings.Index, which can take quadratic time and
// cannot be interrupted.
func (m *matcher) index(text string, from int) int {
	head := text[:min(len(text), bytesPerStep)]
	for ; ; from++ {
		offset := strings.Index(m.subject[from:], head)
		if offset < 0 {
			m.meter.scan(m.L, len(m.subject)-from)
			return noMatch
		}
		m.meter.scan(m.L, offset+len(text))
		if from += offset; strings.HasPrefix(m.subject[from:], text) {
			return from
		}
	}
}

func (s *sandbox) stringMatch(L *glua.LState) int {
	m := s.newMatcher(L)
	pattern, anchored := strings.CutPrefix(checkString(L, 2), "^")
	start, end := m.find(pattern, m.initialOffset(), anchored)
	if start == noMatch {
		return results(L, glua.LNil)
	}
	return results(L, m.capturedOrWhole(start, end)...)
}

// matcherCost is the size of a matcher with all its captures, in bytes.
const matcherCost = 1024

func (s *sandbox) stringGmatch(L *glua.LState) int {
	m, pattern, from := s.newMatcher(L), checkString(L, 2), 0
	s.alloc(L, closureCost+matcherCost)
	return results(L, L.NewFunction(func(L *glua.LState) int {
		m.L = L // the iterator may be called inside another protected call
		start, end := m.find(pattern, from, false)
		if start == noMatch {
			return 0
		}
		from = max(end, start+1)
		return results(L, m.capturedOrWhole(start, end)...)
	}))
}

func (s *sandbox) stringGsub(L *glua.LState) int {
	m := s.newMatcher(L)
	pattern, anchored := strings.CutPrefix(checkString(L, 2), "^")
	L.CheckTypes(3, glua.LTString, glua.LTNumber, glua.LTTable, glua.LTFunction)
	limit := optInt(L, 4, len(m.subject)+1)
	if anchored {
		limit = min(limit, 1)
	}
	out := buffer{meter: s.meter, L: L}
	count, copied := 0, 0
	for from := 0; count < limit; count++ {
		start, end := m.find(pattern, from, anchored)
		if start == noMatch {
			break
		}
		out.write(m.subject[copied:start])
		m.replace(&out, L.Get(3), start, end)
		copied, from = end, max(end, start+1)
	}
	out.write(m.subject[copied:])
	return results(L, out.value(), glua.LNumber(count))
}

// replace writes the replacement for the latest match.
func (m *matcher) replace(out *buffer, replacement glua.LValue, start, end int) {
	whole, captures := m.subject[start:end], m.capturedOrWhole(start, end)
	if template, ok := toString(replacement); ok {
		m.expand(out, template, whole, captures)
		return
	}
	var value glua.LValue
	if replacement.Type() == glua.LTTable {
		value = m.L.GetTable(replacement, captures[0])
	} else {
		value = call(m.L, replacement, captures...)
	}
	switch text, ok := toString(value); {
	case ok:
		out.write(text)
	case glua.LVIsFalse(value):
		out.write(whole)
	default:
		m.L.RaiseError("invalid replacement value (a %s)", value.Type())
	}
}

// expand writes a template in which %0 stands for the whole match, and %1 to %9 for captures.
func (m *matcher) expand(out *buffer, template, whole string, captures []glua.LValue) {
	for {
		m.meter.work(m.L, 1)
		literal, rest, _ := strings.Cut(template, "%")
		if out.write(literal); rest == "" {
			return
		}
		switch c := rest[0]; {
		case c == '0':
			out.write(whole)
		case !isDigit(c):
			out.write(rest[:1])
		case int(c-'1') < len(captures):
			text, _ := toString(captures[c-'1'])
			out.write(text)
		default:
			m.L.RaiseError("invalid capture index")
		}
		template = rest[1:]
	}
}
