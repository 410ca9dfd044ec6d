package lua

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// baseLibrary returns Lua's basic functions, without those that load code, print, or
// change environments.
func baseLibrary() library {
	nextPair, nextElement := &function{builtin: baseNext}, &function{builtin: func(s *sandbox) int {
		i := s.checkInt(2) + 1
		if v := s.checkTable(1).at(i); v != nil {
			return s.results(float64(i), v)
		}
		return 0
	}}
	return library{
		"next":     baseNext,
		"pairs":    func(s *sandbox) int { return s.results(nextPair, s.checkTable(1), nil) },
		"ipairs":   func(s *sandbox) int { return s.results(nextElement, s.checkTable(1), 0.0) },
		"type":     func(s *sandbox) int { return s.results(typeName(s.checkAny(1))) },
		"rawequal": func(s *sandbox) int { return s.results(s.checkAny(1) == s.checkAny(2)) },
		"rawget":   func(s *sandbox) int { return s.results(s.checkTable(1).get(s.checkAny(2))) },
		"rawset": func(s *sandbox) int {
			s.set(s.checkTable(1), s.checkAny(2), s.checkAny(3))
			return s.results(s.arg(1))
		},
		"getmetatable": getMetatable,
		"setmetatable": setMetatable,
		"assert":       assert,
		"error":        raise,
		"pcall":        pcall,
		"xpcall":       xpcall,
		"select":       selectArguments,
		"unpack":       unpack,
		"tonumber":     tonumber,
		"tostring":     tostring,
	}
}

func baseNext(s *sandbox) int {
	key, v := s.next(s.checkTable(1), s.arg(2))
	if key == nil {
		return s.results(nil)
	}
	return s.results(key, v)
}

func getMetatable(s *sandbox) int {
	result, meta := s.metamethod(s.checkAny(1), "__metatable"), s.metatable(s.arg(1))
	if result == nil && meta != nil {
		result = meta
	}
	return s.results(result)
}

func setMetatable(s *sandbox) int {
	t := s.checkTable(1)
	meta, ok := s.arg(2).(*table)
	switch {
	case len(s.args) < 2 || !ok && s.arg(2) != nil:
		s.argError(2, "nil or table expected")
	case s.metamethod(t, "__metatable") != nil:
		s.libraryError("cannot change a protected metatable")
	case t.readOnly:
		s.runtimeError(textReadOnly)
	}
	t.meta = meta
	return s.results(t)
}

func assert(s *sandbox) int {
	if !isTrue(s.checkAny(1)) {
		s.libraryError("%s", beforeNUL(optional(s, 2, s.checkString, "assertion failed!")))
	}
	return len(s.args)
}

// raise implements the function error.
func raise(s *sandbox) int {
	text, ok := toString(s.arg(1))
	if level := optional(s, 2, s.checkInt, 1); ok && level > 0 {
		panic(thrown{s.newString(s.where(level) + text)})
	}
	panic(thrown{s.arg(1)})
}

// pcall returns the error of a command as a string, as it does in Redis.
func pcall(s *sandbox) int {
	s.checkAny(1)
	return s.protect(s.args, func(err value) []value {
		if text, ok := toString(rawField(err, "err")); ok {
			return []value{text}
		} else if _, ok := err.(*table); ok {
			return []value{err, rawField(err, "err")} // Redis leaves the field on its stack
		}
		return []value{err}
	})
}

// xpcall calls the handler on top of the calls that have failed. The handler also receives
// its own errors.
func xpcall(s *sandbox) int {
	handler, isFunction := s.checkAny(2).(*function)
	return s.protect(s.args[:1], func(err value) []value {
		for isFunction && s.nested < maxHandlerCalls {
			if len(s.callers) == maxCallDepth {
				s.callers = append(s.callers, s.frame) // steps over the limit
			}
			switch r := catch(func() { err = s.call(handler, err) }).(type) {
			case nil:
				return []value{err}
			case stop:
				panic(r)
			case thrown:
				s.work(errorSteps)
				err = r.value
			}
		}
		return []value{"error in error handling"}
	})
}

func selectArguments(s *sandbox) int {
	count := len(s.args) - 1
	if text, _ := s.arg(1).(string); strings.HasPrefix(text, "#") {
		return s.results(float64(count))
	}
	first := s.checkInt(1)
	if first < 0 {
		first += count + 1
	}
	if first < 1 {
		s.argError(1, "index out of range")
	}
	return max(count-first+1, 0)
}

// maxResults limits the results of unpack and string.byte, as in Redis.
const maxResults = 8000

func unpack(s *sandbox) int {
	t := s.checkTable(1)
	first, last := optional(s, 2, s.checkInt, 1), optional(s, 3, s.checkInt, t.length())
	count := max(int64(last)-int64(first)+1, 0)
	if count > maxResults {
		s.libraryError("too many results to unpack")
	}
	s.work(int(count))
	for i := range int(count) {
		s.push(t.at(first + i))
	}
	return int(count)
}

func tonumber(s *sandbox) int {
	base := optional(s, 2, s.checkInt, 10)
	if base == 10 {
		if n, ok := s.toNumber(s.checkAny(1)); ok {
			return s.results(n)
		}
		return s.results(nil)
	}
	// Other bases follow C's strtoul, in which a negative number wraps around.
	text, negative := strings.CutPrefix(strings.Trim(beforeNUL(s.checkString(1)), whitespace), "-")
	if base < 2 || base > 36 {
		s.argError(2, "base out of range")
	}
	if !negative {
		text = strings.TrimPrefix(text, "+")
	}
	if base == 16 && len(text) > 2 && strings.EqualFold(text[:2], "0x") {
		text = text[2:]
	}
	n, err := strconv.ParseUint(text, base, 64)
	if err == nil && negative {
		n = -n
	} else if err != nil && !errors.Is(err, strconv.ErrRange) || strings.ContainsFunc(text, func(c rune) bool {
		s.work(1)
		_, err := strconv.ParseUint(string(c), base, 8) // ErrRange hides an invalid digit
		return err != nil
	}) {
		return s.results(nil)
	}
	return s.results(float64(n))
}

func tostring(s *sandbox) int {
	v := s.checkAny(1)
	if handler := s.metamethod(v, "__tostring"); handler != nil {
		return s.results(s.call(handler, v))
	}
	if _, ok := v.(string); !ok {
		v = s.newString(describe(v))
	}
	return s.results(v)
}

// describe is tostring without metamethods.
func describe(v value) string {
	switch v := v.(type) {
	case nil:
		return "nil"
	case bool:
		return strconv.FormatBool(v)
	case jsonNull:
		return "userdata: (nil)"
	case *table, *function:
		return fmt.Sprintf("%s: %p", typeName(v), v)
	}
	text, _ := toString(v)
	return text
}
