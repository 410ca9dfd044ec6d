package lua

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	glua "github.com/yuin/gopher-lua"
)

// stringLibrary returns the string functions that take no pattern. They treat strings as
// bytes, in the C locale.
func (s *sandbox) stringLibrary() library {
	transform := func(f func([]byte)) glua.LGFunction {
		return func(L *glua.LState) int {
			text := checkString(L, 1)
			s.alloc(L, stringCost+2*len(text))
			b := []byte(text)
			f(b)
			return results(L, glua.LString(b))
		}
	}
	flipCase := func(first, last byte) glua.LGFunction {
		return transform(func(b []byte) {
			for i, c := range b {
				if c >= first && c <= last {
					b[i] ^= 'a' ^ 'A'
				}
			}
		})
	}
	return library{
		"len":     func(L *glua.LState) int { return results(L, glua.LNumber(len(checkString(L, 1)))) },
		"lower":   flipCase('A', 'Z'),
		"upper":   flipCase('a', 'z'),
		"reverse": transform(slices.Reverse[[]byte]),
		"sub": func(L *glua.LState) int {
			s.alloc(L, stringCost) // the result shares its bytes with the argument
			return results(L, glua.LString(substring(checkString(L, 1), checkInt(L, 2), optInt(L, 3, -1))))
		},
		"rep": func(L *glua.LState) int {
			text, count := checkString(L, 1), max(checkInt(L, 2), 0)
			s.alloc(L, stringCost)
			s.allocEach(L, count, len(text))
			return results(L, glua.LString(strings.Repeat(text, count)))
		},
		"byte":   s.stringByte,
		"char":   s.stringChar,
		"format": s.stringFormat,
	}
}

// absolute converts a position that may count from the end of a string to one that counts
// from its start, where the first byte is at 1.
func absolute(position, length int) int {
	if position < 0 {
		return max(position+length+1, 0)
	}
	return position
}

func substring(text string, first, last int) string {
	first, last = max(absolute(first, len(text)), 1), min(absolute(last, len(text)), len(text))
	if first > last {
		return ""
	}
	return text[first-1 : last]
}

func (s *sandbox) stringByte(L *glua.LState) int {
	first := optInt(L, 2, 1)
	text := substring(checkString(L, 1), first, optInt(L, 3, first))
	if len(text) > maxResults {
		L.RaiseError("string slice too long")
	}
	s.work(L, len(text))
	for i := range len(text) {
		L.Push(glua.LNumber(text[i]))
	}
	return len(text)
}

func (s *sandbox) stringChar(L *glua.LState) int {
	b := make([]byte, L.GetTop())
	for i := range b {
		c := checkInt(L, i+1)
		if c < 0 || c > 255 {
			L.ArgError(i+1, "invalid value")
		}
		b[i] = byte(c)
	}
	return results(L, s.newString(L, string(b)))
}

// A directive is one conversion in a format string, such as "%-8.3f".
type directive struct {
	flags            string
	width, precision int // -1 if absent
	verb             byte
}

// parseDirective parses the text after a percent sign. Like Lua, it allows at most two
// digits for the width and for the precision.
func parseDirective(format string) (d directive, rest string, ok bool) {
	number := func() (n int) {
		digits := min(len(rest)-len(strings.TrimLeft(rest, "0123456789")), 2)
		if digits == 0 {
			return -1
		}
		n, _ = strconv.Atoi(rest[:digits])
		rest = rest[digits:]
		return n
	}
	rest = strings.TrimLeft(format, "-+ #0")
	d.flags = format[:len(format)-len(rest)]
	d.width, d.precision = number(), -1
	if rest, ok = strings.CutPrefix(rest, "."); ok {
		d.precision = max(number(), 0)
	}
	if rest == "" || len(d.flags) > 5 {
		return d, "", false
	}
	d.verb = rest[0]
	return d, rest[1:], true
}

// sprintf formats a number with the directive's flags and the given verb of package fmt.
func (d directive) sprintf(verb byte, number any) string {
	format := "%" + d.flags
	if d.width >= 0 {
		format += strconv.Itoa(d.width)
	}
	if d.precision >= 0 {
		format += "." + strconv.Itoa(d.precision)
	}
	return fmt.Sprintf(format+string(verb), number)
}

// writePadded pads text to the directive's width, counted in bytes.
func (d directive) writePadded(out *buffer, text string) {
	padding := strings.Repeat(" ", max(d.width-len(text), 0))
	if strings.Contains(d.flags, "-") {
		text, padding = padding, text
	}
	out.write(padding)
	out.write(text)
}

// formatSteps is the work of formatting one number, in instructions.
const formatSteps = 10

func (s *sandbox) stringFormat(L *glua.LState) int {
	out := buffer{meter: s.meter, L: L}
	for format, arg := checkString(L, 1), 2; ; {
		literal, rest, found := strings.Cut(format, "%")
		if out.write(literal); !found {
			return results(L, out.value())
		}
		s.work(L, formatSteps)
		d, rest, ok := parseDirective(rest)
		if format = rest; !ok {
			L.RaiseError("invalid format string to 'format'")
		}
		if d.verb == '%' {
			out.write("%")
			continue
		}
		d.write(&out, arg)
		arg++
	}
}

// write formats the argument with the index arg.
func (d directive) write(out *buffer, arg int) {
	switch L := out.L; d.verb {
	case 'd', 'i':
		out.write(d.sprintf('d', toInteger(checkNumber(L, arg))))
	case 'u':
		out.write(d.sprintf('d', uint64(toInteger(checkNumber(L, arg)))))
	case 'o', 'x', 'X':
		out.write(d.sprintf(d.verb, uint64(toInteger(checkNumber(L, arg)))))
	case 'c':
		d.writePadded(out, string([]byte{byte(checkInt(L, arg))}))
	case 'e', 'E', 'f', 'g', 'G':
		n := checkNumber(L, arg)
		if text, ok := formatNonFinite(n); ok {
			d.writePadded(out, text)
			return
		}
		if d.precision < 0 {
			d.precision = 6
		}
		out.write(d.sprintf(d.verb, n))
	case 's':
		text := checkString(L, arg)
		if d.precision >= 0 {
			text = text[:min(d.precision, len(text))]
		}
		d.writePadded(out, text)
	case 'q':
		writeQuoted(out, checkString(L, arg), &luaEscapes)
	default:
		L.RaiseError("invalid option '%%%c' to 'format'", d.verb)
	}
}

// luaEscapes holds the escape sequences of "%q". It is never modified.
var luaEscapes = [256]string{'"': `\"`, '\\': `\\`, '\n': "\\\n", '\r': `\r`, 0: `\000`}

// writeQuoted writes text in double quotes, replacing the bytes that have an escape sequence.
func writeQuoted(out *buffer, text string, escapes *[256]string) {
	out.write(`"`)
	start := 0
	for i := range len(text) {
		if escape := escapes[text[i]]; escape != "" {
			out.write(text[start:i])
			out.write(escape)
			start = i + 1
		}
	}
	out.write(text[start:])
	out.write(`"`)
}
