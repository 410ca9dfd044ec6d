package lua

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	glua "github.com/yuin/gopher-lua"
)

// maxJSONDepth limits the nesting of arrays and objects, as in lua-cjson.
const maxJSONDepth = 1000

// jsonTable returns the library cjson. It does not use encoding/json, because Lua strings
// are arbitrary bytes, which must survive a round trip even if they are not UTF-8.
func (s *sandbox) jsonTable() *glua.LTable {
	t := s.newLibrary(library{
		"encode": func(L *glua.LState) int {
			out := buffer{meter: s.meter, L: L}
			s.encodeJSON(&out, L.CheckAny(1), 0)
			return results(L, out.value())
		},
		"decode": func(L *glua.LState) int {
			d := jsonDecoder{sandbox: s, L: L, text: checkString(L, 1)}
			s.scan(L, len(d.text))
			value := d.value(0)
			if d.skipSpace(); d.at < len(d.text) {
				d.fail("the end")
			}
			return results(L, value)
		},
	})
	t.RawSetString("null", s.jsonNull)
	return t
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

func (s *sandbox) encodeJSON(out *buffer, value glua.LValue, depth int) {
	L := out.L
	s.work(L, formatSteps)
	switch v := value.(type) {
	case glua.LString:
		writeQuoted(out, string(v), &jsonEscapes)
	case glua.LNumber:
		if _, invalid := formatNonFinite(float64(v)); invalid {
			L.RaiseError("Cannot serialise number: must not be NaN or Inf")
		}
		out.write(formatNumber(float64(v)))
	case glua.LBool:
		out.write(v.String())
	case *glua.LTable:
		if depth == maxJSONDepth {
			L.RaiseError("Cannot serialise, excessive nesting (%d)", depth+1)
		}
		if length := s.jsonArrayLength(L, v); length > 0 {
			s.encodeArray(out, v, length, depth+1)
		} else {
			s.encodeObject(out, v, depth+1)
		}
	default:
		if v != glua.LNil && v != s.jsonNull {
			L.RaiseError("Cannot serialise %s: type not supported", v.Type())
		}
		out.write("null")
	}
}

// jsonArrayLength returns the highest key of a table whose keys are all positive integers,
// and otherwise 0.
func (s *sandbox) jsonArrayLength(L *glua.LState, t *glua.LTable) int {
	highest, count := 0.0, 0.0
	for key, _ := t.Next(glua.LNil); key != glua.LNil; key, _ = t.Next(key) {
		s.work(L, 1)
		n, ok := key.(glua.LNumber)
		if !ok || n < 1 || float64(n) != math.Trunc(float64(n)) {
			return 0
		}
		highest, count = max(highest, float64(n)), count+1
	}
	if highest > 10 && highest > 2*count {
		L.RaiseError("Cannot serialise table: excessively sparse array")
	}
	return int(highest)
}

func (s *sandbox) encodeArray(out *buffer, t *glua.LTable, length, depth int) {
	out.write("[")
	for i := 1; i <= length; i++ {
		if s.encodeJSON(out, t.RawGetInt(i), depth); i < length {
			out.write(",")
		}
	}
	out.write("]")
}

func (s *sandbox) encodeObject(out *buffer, t *glua.LTable, depth int) {
	out.write("{")
	separator := ""
	for key, value := t.Next(glua.LNil); key != glua.LNil; key, value = t.Next(key) {
		name, ok := toString(key)
		if !ok {
			out.L.RaiseError("Cannot serialise %s: table key must be a number or string", key.Type())
		}
		out.write(separator)
		writeQuoted(out, name, &jsonEscapes)
		out.write(":")
		s.encodeJSON(out, value, depth)
		separator = ","
	}
	out.write("}")
}

// A jsonDecoder converts JSON text to Lua values.
type jsonDecoder struct {
	*sandbox
	L    *glua.LState
	text string
	at   int // offset of the next byte
}

func (d *jsonDecoder) fail(expected string) {
	d.L.RaiseError("Expected %s but found invalid token at character %d", expected, d.at+1)
}

func (d *jsonDecoder) skipSpace() {
	d.at = len(d.text) - len(strings.TrimLeft(d.text[d.at:], " \t\r\n"))
}

// accept consumes token if it comes next.
func (d *jsonDecoder) accept(token string) bool {
	if d.skipSpace(); !strings.HasPrefix(d.text[d.at:], token) {
		return false
	}
	d.at += len(token)
	return true
}

func (d *jsonDecoder) expect(token, description string) {
	if !d.accept(token) {
		d.fail(description)
	}
}

func (d *jsonDecoder) value(depth int) glua.LValue {
	if d.work(d.L, formatSteps); depth > maxJSONDepth {
		d.L.RaiseError("Found too many nested data structures (%d) at character %d", depth, d.at)
	}
	switch {
	case d.accept(`"`):
		return d.quoted()
	case d.accept("{"):
		return d.elements("}", func(int) glua.LValue {
			d.expect(`"`, "object key string")
			key := d.quoted()
			d.expect(":", "colon")
			return key
		}, depth)
	case d.accept("["):
		return d.elements("]", func(i int) glua.LValue { return glua.LNumber(i) }, depth)
	case d.accept("true"):
		return glua.LTrue
	case d.accept("false"):
		return glua.LFalse
	case d.accept("null"):
		return d.jsonNull
	}
	end := len(d.text) - len(strings.TrimLeft(d.text[d.at:], "+-.0123456789eE"))
	n, ok := parseNumber(d.text[d.at:end])
	if !ok {
		d.fail("value")
	}
	d.at = end
	return glua.LNumber(n)
}

// elements decodes an array or an object after its opening bracket. The function key
// returns the key of the i-th element.
func (d *jsonDecoder) elements(closing string, key func(i int) glua.LValue, depth int) glua.LValue {
	t := d.newArray(d.L, 0)
	for i := 1; !d.accept(closing); i++ {
		if i > 1 {
			d.expect(",", "comma or "+closing)
		}
		d.rawSet(d.L, t, key(i), d.value(depth+1))
	}
	return t
}

// quoted decodes a string after its opening quote.
func (d *jsonDecoder) quoted() glua.LValue {
	out := buffer{meter: d.meter, L: d.L}
	for {
		rest := d.text[d.at:]
		n := strings.IndexAny(rest, `"\`)
		if n < 0 {
			d.fail("the end of the string")
		}
		out.write(rest[:n])
		if d.at += n + 1; rest[n] == '"' {
			return out.value()
		}
		out.write(d.escaped())
	}
}

// escaped decodes an escape sequence after its backslash.
func (d *jsonDecoder) escaped() string {
	const names, values = `"\/bfnrt`, "\"\\/\b\f\n\r\t"
	if d.work(d.L, 1); d.at < len(d.text) {
		if i := strings.IndexByte(names, d.text[d.at]); i >= 0 {
			d.at++
			return values[i : i+1]
		}
	}
	r := d.codeUnit("u")
	if utf16.IsSurrogate(r) {
		if r = utf16.DecodeRune(r, d.codeUnit(`\u`)); r == utf8.RuneError {
			d.fail("a surrogate pair")
		}
	}
	return string(r)
}

// codeUnit decodes four hexadecimal digits that follow prefix.
func (d *jsonDecoder) codeUnit(prefix string) rune {
	digits, ok := strings.CutPrefix(d.text[d.at:], prefix)
	n, err := strconv.ParseUint(digits[:min(len(digits), 4)], 16, 16)
	if !ok || len(digits) < 4 || err != nil {
		d.fail("an escape sequence")
	}
	d.at += len(prefix) + 4
	return rune(n)
}
