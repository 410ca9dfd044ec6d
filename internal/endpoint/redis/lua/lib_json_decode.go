package lua

import (
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// A jsonDecoder converts JSON text to Lua values. It accepts what lua-cjson accepts, and has
// the same error messages.
type jsonDecoder struct {
	s    *sandbox
	text string
	at   int // offset of the next byte

	// The latest token.
	kind   string // its name in lua-cjson, or what is wrong with it
	start  int
	scalar value
}

// jsonPunctuation is never modified.
var jsonPunctuation = [256]string{
	'{': "T_OBJ_BEGIN", '}': "T_OBJ_END", '[': "T_ARR_BEGIN", ']': "T_ARR_END", ':': "T_COLON", ',': "T_COMMA", 0: "T_END",
}

func (s *sandbox) decodeJSON(text string) value {
	if len(text) >= 2 && (text[0] == 0 || text[1] == 0) {
		s.libraryError("JSON parser does not support UTF-16 or UTF-32")
	}
	s.scan(len(text))
	d := jsonDecoder{s: s, text: text}
	d.advance()
	v := d.value(0)
	d.advance()
	d.expect("T_END", "the end")
	return v
}

func (d *jsonDecoder) expect(kind, description string) {
	if d.kind != kind {
		d.s.libraryError("Expected %s but found %s at character %d", description, d.kind, d.start+1)
	}
}

// value decodes the value that starts with the latest token.
func (d *jsonDecoder) value(depth int) value {
	d.s.work(formatSteps)
	closing, description := "T_ARR_END", "comma or array end"
	switch d.kind {
	case "T_STRING", "T_NUMBER", "T_BOOLEAN", "T_NULL":
		return d.scalar
	case "T_OBJ_BEGIN":
		closing, description = "T_OBJ_END", "comma or object end"
	default:
		d.expect("T_ARR_BEGIN", "value")
	}
	if depth == maxJSONDepth {
		d.s.libraryError("Found too many nested data structures (%d) at character %d", depth+1, d.at)
	}
	t := d.s.newTable(0, 0)
	d.advance()
	for i := 1; i > 1 || d.kind != closing; i++ {
		if closing == "T_ARR_END" {
			d.s.setAt(t, i, d.value(depth+1))
		} else {
			d.expect("T_STRING", "object key string")
			key := d.scalar
			d.advance()
			d.expect("T_COLON", "colon")
			d.advance()
			d.s.set(t, key, d.value(depth+1))
		}
		if d.advance(); d.kind == closing {
			break
		}
		d.expect("T_COMMA", description)
		d.advance()
	}
	return t
}

// jsonNumber matches what C's strtod reads. lua-cjson accepts all of that.
var jsonNumber = regexp.MustCompile(`^(?i)[-+]?(0x([0-9a-f]+\.?[0-9a-f]*|\.[0-9a-f]+)(p[-+]?\d+)?|(\d+\.?\d*|\.\d+)(e[-+]?\d+)?|inf(inity)?|nan)`)

// A meteredReader lets the limits of a script interrupt a regular expression.
type meteredReader struct {
	meter *meter
	text  *strings.Reader
}

func (r meteredReader) ReadRune() (rune, int, error) {
	r.meter.work(1)
	return r.text.ReadRune()
}

// advance reads the next token.
func (d *jsonDecoder) advance() {
	rest := strings.TrimLeft(d.text[d.at:], " \t\r\n")
	d.start = len(d.text) - len(rest)
	length := 1
	switch {
	case rest == "":
		d.kind, length = "T_END", 0
	case jsonPunctuation[rest[0]] != "":
		d.kind = jsonPunctuation[rest[0]]
	case rest[0] == '"':
		d.at = d.start + 1
		d.quoted()
		return
	case strings.HasPrefix(rest, "true"):
		d.kind, d.scalar, length = "T_BOOLEAN", true, 4
	case strings.HasPrefix(rest, "false"):
		d.kind, d.scalar, length = "T_BOOLEAN", false, 5
	case strings.HasPrefix(rest, "null"):
		d.kind, d.scalar, length = "T_NULL", jsonNull{}, 4
	default:
		length = d.number(rest)
	}
	d.at = d.start + length
}

// number reads a number at the start of rest, and returns its length.
func (d *jsonDecoder) number(rest string) int {
	text := rest[:len(rest)-len(strings.TrimLeft(rest, "+-.0123456789eE"))]
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || len(text) < len(rest) && rest[len(text)]|0x20 == 'x' { // the rare cases
		text = ""
		if match := jsonNumber.FindReaderIndex(meteredReader{d.s.meter, strings.NewReader(rest)}); match != nil {
			text = rest[:match[1]]
		}
		n, _ = parseNumber(text)
	}
	switch d.kind, d.scalar = "T_NUMBER", n; {
	case text == "" && (rest[0] == '-' || rest[0] == '+'):
		d.kind = "invalid number"
	case text == "" || rest[0] == '.':
		d.kind = "invalid token"
	}
	return len(text)
}

// quoted reads a string after its opening quote.
func (d *jsonDecoder) quoted() {
	out := buffer{meter: d.s.meter}
	for d.kind = "T_STRING"; d.kind == "T_STRING"; {
		rest := d.text[d.at:]
		n := strings.IndexAny(rest, "\"\\\x00")
		if n < 0 {
			n = len(rest)
		}
		switch d.at += n; {
		case n == len(rest) || rest[n] == 0:
			d.kind = "unexpected end of string"
		case rest[n] == '\\':
			out.write(rest[:n])
			out.write(d.escaped())
		case out.bytes == nil: // the result shares its bytes with the text
			d.s.alloc(stringCost)
			d.at, d.scalar = d.at+1, rest[:n]
			return
		default:
			out.write(rest[:n])
			d.at, d.scalar = d.at+1, out.value()
			return
		}
	}
	d.start = d.at
}

// escaped reads an escape sequence. If that is invalid, it sets d.kind instead.
func (d *jsonDecoder) escaped() string {
	const names, values = `"\/bfnrt`, "\"\\/\b\f\n\r\t"
	d.s.work(1)
	rest := d.text[d.at:]
	if !strings.HasPrefix(rest, `\u`) {
		if len(rest) == 1 || strings.IndexByte(names, rest[1]) < 0 {
			d.kind = "invalid escape code"
			return ""
		}
		d.at += 2
		return values[strings.IndexByte(names, rest[1]):][:1]
	}
	r, length := codeUnit(rest), 6
	if utf16.IsSurrogate(r) {
		if r, length = utf16.DecodeRune(r, codeUnit(rest[6:])), 12; r == utf8.RuneError {
			r = -1
		}
	}
	if r < 0 {
		d.kind = "invalid unicode escape code"
		return ""
	}
	d.at += length
	return string(r)
}

// codeUnit returns the value of the \uXXXX at the start of text, or -1.
func codeUnit(text string) rune {
	if len(text) >= 6 && strings.HasPrefix(text, `\u`) {
		if n, err := strconv.ParseUint(text[2:6], 16, 16); err == nil {
			return rune(n)
		}
	}
	return -1
}
