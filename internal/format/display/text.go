// Package display formats values for people: numbers, sizes, times, tables, and
// untrusted text that must be escaped before it reaches a terminal. The meshkv
// command and the packages behind it share it, so that their output looks alike.
package display

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Printable escapes control characters and invalid UTF-8, so that s cannot move a
// terminal's cursor or break a line.
func Printable(s string) string {
	clean := true
	for _, r := range s {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			clean = false
			break
		}
	}
	if clean {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); {
		r, n := utf8.DecodeRuneInString(s[i:])
		switch {
		case r == utf8.RuneError && n == 1:
			fmt.Fprintf(&b, `\x%02x`, s[i])
		case unicode.IsPrint(r):
			b.WriteRune(r)
		default:
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
		i += n
	}
	return b.String()
}

// OneLine joins the lines of s and escapes unprintable characters, so that any text
// fits on one terminal line.
func OneLine(s string) string {
	s = strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == '\n' || r == '\r' }), " ")
	return strings.TrimSpace(Printable(s))
}

// Shorten escapes a value and truncates it to fit on a line of a listing.
func Shorten(v []byte) string {
	const limit = 60
	s := Printable(string(v[:min(len(v), 4*limit)]))
	runes := []rune(s)
	if len(runes) > limit || len(v) > 4*limit {
		s = string(runes[:min(len(runes), limit-3)]) + "..."
	}
	return s
}

// tokenPattern matches join tokens and access tokens.
var tokenPattern = regexp.MustCompile(`mkv[a-z]_[A-Za-z0-9_-]+`)

// RedactTokens replaces each join token and access token in text with a placeholder.
func RedactTokens(text []byte) []byte {
	return tokenPattern.ReplaceAll(text, []byte("(a token)"))
}

// ContainsToken reports whether text contains a join token or an access token.
func ContainsToken(text []byte) bool { return tokenPattern.Match(text) }

// WriteJSON writes v as one line of JSON. It escapes the characters that could control a
// terminal or reorder the text on it, but not HTML characters.
func WriteJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(jsonEscaper{w})
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// A jsonEscaper escapes the invisible characters that encoding/json leaves raw. They can occur
// only within strings. Each write must consist of whole characters, as an Encoder's does.
type jsonEscaper struct{ to io.Writer }

func (e jsonEscaper) Write(text []byte) (int, error) {
	invisible := func(r rune) bool { return r > '~' && !unicode.IsGraphic(r) }
	out, rest := []byte(nil), text
	for at := bytes.IndexFunc(rest, invisible); at >= 0; at = bytes.IndexFunc(rest, invisible) {
		r, size := utf8.DecodeRune(rest[at:])
		out, rest = append(out, rest[:at]...), rest[at+size:]
		for _, unit := range utf16.AppendRune(nil, r) {
			out = fmt.Appendf(out, `\u%04x`, unit)
		}
	}
	if out != nil {
		rest = append(out, rest...)
	}
	if _, err := e.to.Write(rest); err != nil {
		return 0, err
	}
	return len(text), nil
}
