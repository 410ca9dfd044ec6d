package lua

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// stringLibrary returns the string functions that take no pattern. They treat strings as
// bytes, in the C locale.
func stringLibrary() library {
	transform := func(f func([]byte)) builtin {
		return func(s *sandbox) int {
			text := s.checkString(1)
			s.alloc(stringCost + 2*len(text))
			b := []byte(text)
			f(b)
			return s.results(string(b))
		}
	}
	flipCase := func(first, last byte) builtin {
		return transform(func(b []byte) {
			for i, c := range b {
				if c >= first && c <= last {
					b[i] ^= 'a' ^ 'A'
				}
			}
		})
	}
	return library{
		"len":     func(s *sandbox) int { return s.results(float64(len(s.checkString(1)))) },
		"lower":   flipCase('A', 'Z'),
		"upper":   flipCase('a', 'z'),
		"reverse": transform(slices.Reverse[[]byte]),
		"sub": func(s *sandbox) int {
			s.alloc(stringCost) // the result shares its bytes with the argument
			return s.results(substring(s.checkString(1), s.checkPosition(2), optional(s, 3, s.checkPosition, -1)))
		},
		"rep": func(s *sandbox) int {
			text, count := s.checkString(1), max(s.checkPosition(2), 0)
			s.alloc(stringCost)
			s.allocEach(count, len(text))
			return s.results(strings.Repeat(text, count))
		},
		"byte":   stringByte,
		"char":   stringChar,
		"format": stringFormat,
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

func stringByte(s *sandbox) int {
	text, first := s.checkString(1), optional(s, 2, s.checkPosition, 1)
	text = substring(text, first, optional(s, 3, s.checkPosition, first))
	if len(text) > maxResults {
		s.libraryError("stack overflow (string slice too long)")
	}
	s.work(len(text))
	for i := range len(text) {
		s.push(float64(text[i]))
	}
	return len(text)
}

func stringChar(s *sandbox) int {
	b := make([]byte, len(s.args))
	for i := range b {
		c := s.checkInt(i + 1)
		if c < 0 || c > 255 {
			s.argError(i+1, "invalid value")
		}
		b[i] = byte(c)
	}
	return s.results(s.newString(string(b)))
}

// A directive is one conversion in a format string, such as "%-8.3f".
type directive struct {
	flags            string
	width, precision int // -1 if absent
	verb             byte
}

// parseDirective parses the text after a percent sign. Like Lua, it allows at most two
// digits for the width and for the precision.
func (s *sandbox) parseDirective(format string) (d directive, rest string) {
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
	if strings.HasPrefix(rest, ".") {
		rest = rest[1:]
		d.precision = max(number(), 0)
	}
	switch {
	case len(d.flags) > 5:
		s.libraryError("invalid format (repeated flags)")
	case rest == "" || rest[0] == 0:
		s.libraryError("invalid option '%%' to 'format'")
	case isDigit(rest[0]):
		s.libraryError("invalid format (width or precision too long)")
	}
	d.verb = rest[0]
	return d, rest[1:]
}

func (d directive) has(flag string) bool { return strings.Contains(d.flags, flag) }

// pad joins prefix and text, and pads them to the directive's width, counted in bytes. If
// numeric is true, the flag 0 applies.
func (d directive) pad(prefix, text string, numeric bool) string {
	missing := max(d.width-len(prefix)-len(text), 0)
	switch {
	case d.has("-"):
		return prefix + text + strings.Repeat(" ", missing)
	case d.has("0") && numeric:
		return prefix + strings.Repeat("0", missing) + text
	}
	return strings.Repeat(" ", missing) + prefix + text
}

func (d directive) sign(negative bool) string {
	switch {
	case negative:
		return "-"
	case d.has("+"):
		return "+"
	case d.has(" "):
		return " "
	}
	return ""
}

// integer formats n as C does. Package fmt differs in many combinations of flags.
func (d directive) integer(n float64) string {
	prefix, base, magnitude := "", 10, uint64(toInteger(n))
	switch signed := toInteger(n); {
	case d.verb == 'd' || d.verb == 'i':
		if prefix = d.sign(signed < 0); signed < 0 {
			magnitude = -magnitude
		}
	case n >= 1<<63:
		magnitude = uint64(toInteger(n-1<<63)) ^ 1<<63
	}
	if d.verb == 'o' {
		base = 8
	} else if d.verb|0x20 == 'x' {
		if base = 16; d.has("#") && magnitude != 0 {
			prefix = "0x"
		}
	}
	digits := strings.TrimLeft(strconv.FormatUint(magnitude, base), "0")
	least := d.precision
	if least < 0 {
		least = 1
	}
	if base == 8 && d.has("#") {
		least = max(least, len(digits)+1)
	}
	return d.pad(prefix, strings.Repeat("0", max(least-len(digits), 0))+digits, d.precision < 0)
}

func (d directive) float(n float64) string {
	text, nonFinite := formatNonFinite(math.Abs(n))
	if d.precision < 0 {
		d.precision = 6
	}
	verb := d.verb | 0x20
	if verb == 'g' && d.has("#") && !nonFinite { // keeps trailing zeros
		verb, d.precision = 'e', max(d.precision, 1)-1
		_, suffix, _ := strings.Cut(strconv.FormatFloat(n, 'e', d.precision, 64), "e")
		if exponent, _ := strconv.Atoi(suffix); exponent >= -4 && exponent <= d.precision {
			verb, d.precision = 'f', d.precision-exponent
		}
	}
	if !nonFinite {
		text = strconv.FormatFloat(math.Abs(n), verb, d.precision, 64)
		if digits, _, _ := strings.Cut(text, "e"); d.has("#") && d.precision == 0 {
			text = digits + "." + text[len(digits):]
		}
	}
	return d.pad(d.sign(math.Signbit(n)), text, !nonFinite)
}

// formatSteps is the work of formatting one number, in instructions.
const formatSteps = 10

func stringFormat(s *sandbox) int {
	out := buffer{meter: s.meter}
	for format, arg := s.checkString(1), 2; ; {
		literal, rest, found := strings.Cut(format, "%")
		if out.write(literal); !found {
			return s.results(out.value())
		}
		s.work(formatSteps)
		if format, found = strings.CutPrefix(rest, "%"); found {
			out.write("%")
			continue
		}
		if arg > len(s.args) {
			s.argError(arg, "no value")
		}
		var d directive
		d, format = s.parseDirective(rest)
		d.write(s, &out, arg)
		arg++
	}
}

// write formats the argument with the index arg.
func (d directive) write(s *sandbox, out *buffer, arg int) {
	switch d.verb {
	case 'd', 'i', 'u', 'o', 'x':
		out.write(d.integer(s.checkNumber(arg)))
	case 'X':
		out.write(strings.ToUpper(d.integer(s.checkNumber(arg))))
	case 'e', 'f', 'g':
		out.write(d.float(s.checkNumber(arg)))
	case 'E', 'G':
		out.write(strings.ToUpper(d.float(s.checkNumber(arg))))
	case 'c':
		n := s.checkNumber(arg)
		if !(math.Abs(n) < 1<<31) {
			n = 0
		}
		out.write(beforeNUL(d.pad("", string([]byte{byte(int32(n))}), false)))
	case 's':
		text := s.checkString(arg)
		if d.precision >= 0 {
			text = text[:min(d.precision, len(text))]
		}
		if len(text) < 100 { // Lua copies longer strings without C's sprintf
			text = d.pad("", beforeNUL(text), false)
		}
		out.write(text)
	case 'q':
		writeQuoted(out, s.checkString(arg), &luaEscapes)
	default:
		s.libraryError("invalid option '%%%s' to 'format'", []byte{d.verb})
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
