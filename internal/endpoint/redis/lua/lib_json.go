package lua

import (
	"fmt"
	"math"
	"strconv"
)

// maxJSONDepth limits the nesting of arrays and objects, as in lua-cjson.
const maxJSONDepth = 1000

// jsonLibrary returns the functions of cjson. They do not use encoding/json, because Lua
// strings are arbitrary bytes, which must survive a round trip even if they are not UTF-8.
func jsonLibrary() library {
	checkCount := func(s *sandbox) {
		if len(s.args) != 1 {
			s.argError(1, "expected 1 argument")
		}
	}
	return library{
		"encode": func(s *sandbox) int {
			checkCount(s)
			out := buffer{meter: s.meter}
			s.encodeJSON(&out, s.arg(1), 0)
			return s.results(out.value())
		},
		"decode": func(s *sandbox) int {
			checkCount(s)
			return s.results(s.decodeJSON(s.checkString(1)))
		},
	}
}

// jsonEscapes holds the escape sequences that lua-cjson writes. It is never modified.
var jsonEscapes = func() [256]string {
	escapes := [256]string{'"': `\"`, '\\': `\\`, '/': `\/`, '\b': `\b`, '\f': `\f`, '\n': `\n`, '\r': `\r`, '\t': `\t`, 0x7f: `\u007f`}
	for c := range 0x20 {
		if escapes[c] == "" {
			escapes[c] = fmt.Sprintf(`\u%04x`, c)
		}
	}
	return escapes
}()

func (s *sandbox) encodeJSON(out *buffer, element value, depth int) {
	s.work(formatSteps)
	switch v := element.(type) {
	case string:
		writeQuoted(out, v, &jsonEscapes)
	case float64:
		out.write(s.jsonNumber(v))
	case bool:
		out.write(strconv.FormatBool(v))
	case *table:
		if depth == maxJSONDepth {
			s.libraryError("Cannot serialise, excessive nesting (%d)", depth+1)
		}
		if length := s.jsonArrayLength(v); length > 0 {
			s.encodeArray(out, v, length, depth+1)
		} else {
			s.encodeObject(out, v, depth+1)
		}
	case *function:
		s.libraryError("Cannot serialise function: type not supported")
	default:
		out.write("null")
	}
}

func (s *sandbox) jsonNumber(n float64) string {
	if _, invalid := formatNonFinite(n); invalid {
		s.libraryError("Cannot serialise number: must not be NaN or Inf")
	}
	return formatNumber(n)
}

// jsonArrayLength returns the highest key of a table whose keys are all positive integers,
// and otherwise 0.
func (s *sandbox) jsonArrayLength(t *table) int {
	highest, count := 0.0, 0.0
	for key, _ := s.next(t, nil); key != nil; key, _ = s.next(t, key) {
		n, ok := key.(float64)
		if !ok || n < 1 || n != math.Trunc(n) {
			return 0
		}
		if highest, count = max(highest, n), count+1; highest > math.MaxInt32 {
			highest = 0 // overflows in lua-cjson, so a table keyed by timestamps is an object
		}
	}
	if highest > 10 && highest > 2*count {
		s.libraryError("Cannot serialise table: excessively sparse array")
	}
	return int(highest)
}

func (s *sandbox) encodeArray(out *buffer, t *table, length, depth int) {
	out.write("[")
	for i := 1; i <= length; i++ {
		if s.encodeJSON(out, t.at(i), depth); i < length {
			out.write(",")
		}
	}
	out.write("]")
}

func (s *sandbox) encodeObject(out *buffer, t *table, depth int) {
	out.write("{")
	separator := ""
	for key, v := s.next(t, nil); key != nil; key, v = s.next(t, key) {
		name, ok := key.(string)
		if n, isNumber := key.(float64); isNumber {
			name = s.jsonNumber(n)
		} else if !ok {
			s.libraryError("Cannot serialise %s: table key must be a number or string", typeName(key))
		}
		out.write(separator)
		writeQuoted(out, name, &jsonEscapes)
		out.write(":")
		s.encodeJSON(out, v, depth)
		separator = ","
	}
	out.write("}")
}
