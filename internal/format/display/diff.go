package display

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/base/linediff"
)

// Limits of a diff.
const (
	maxDiffLines = 20
	maxDiffWidth = 100 // bytes in a line
)

// Truncated reports whether [Shorten] omits part of a value.
func Truncated(v []byte) bool {
	return len(v) > 0 && Shorten(v) != Printable(string(v[:min(len(v), 1024)]))
}

// Diff returns a short line diff of two values, or nil if [Shorten] shows both in full. It compares
// JSON documents in their indented form. The lines are not escaped.
func Diff(before, after []byte) []string {
	if !Truncated(before) && !Truncated(after) {
		return nil
	}
	if a, b := indentJSON(before), indentJSON(after); a != nil && b != nil && !bytes.Equal(a, b) {
		before, after = a, b
	}
	sameEnding := bytes.HasSuffix(before, []byte("\n")) == bytes.HasSuffix(after, []byte("\n"))
	var lines []string // those to show, and then those that may be their counterparts
	total := 0
	for line := range linediff.Lines(before, after) {
		if sameEnding && line[0] == '\\' { // the note of a missing newline
			continue
		}
		total++
		if total <= maxDiffLines || line[0] != '-' && len(lines) < 2*maxDiffLines {
			lines = append(lines, line)
		}
	}
	shown := slices.Clone(lines[:min(len(lines), maxDiffLines)])
	for i, line := range shown {
		shown[i] = excerpt(line, counterpart(lines, i))
	}
	if omitted := total - len(shown); omitted > 0 {
		shown = append(shown, fmt.Sprintf("... and %s", Plural(omitted, "more line")))
	}
	return shown
}

// indentJSON returns nil unless v is a JSON document in one line. The indentation of deeply nested
// arrays is quadratic, so it also returns nil if there are many, or if the result might be large.
func indentJSON(v []byte) []byte {
	const maxContainers, maxIndentation = 1000, 2 << 20
	var out bytes.Buffer
	nested := bytes.Count(v, []byte("[")) + bytes.Count(v, []byte("{"))
	if nested > maxContainers || bytes.Contains(bytes.TrimSpace(v), []byte("\n")) || indentation(v) > maxIndentation {
		return nil
	}
	if json.Indent(&out, v, "", "  ") != nil {
		return nil
	}
	return out.Bytes()
}

// indentation returns an upper bound on the bytes that indentJSON puts before the lines of v.
func indentation(v []byte) (size int64) {
	depth, inString := 0, false
	for i := 0; i < len(v); i++ {
		switch c := v[i]; {
		case c == '"':
			inString = !inString
		case inString && c == '\\':
			i++
		case inString:
		case c == '[', c == '{':
			depth++
			size += int64(4 * depth) // also for the line that closes it
		case c == ']', c == '}':
			depth--
		case c == ',':
			size += int64(2 * max(depth, 0))
		}
	}
	return size
}

// counterpart returns the line that replaces the removed line at index i, or that the added line
// there replaces. It returns "" if there is none.
func counterpart(lines []string, i int) string {
	mark, start, end := lines[i][0], i, i
	for start > 0 && lines[start-1][0] == mark {
		start--
	}
	for end < len(lines) && lines[end][0] == mark {
		end++
	}
	other := end + i - start
	if mark == '+' {
		for other = start; other > 0 && lines[other-1][0] == '-'; {
			other--
		}
		other += i - start
	}
	if other < len(lines) && (mark == '-' && lines[other][0] == '+' || mark == '+' && lines[other][0] == '-') {
		return lines[other]
	}
	return ""
}

// excerpt shortens a line of a diff to the part at which it starts to differ from other.
func excerpt(line, other string) string {
	if len(line) <= maxDiffWidth {
		return line
	}
	same := 1 // the marks differ
	for same < min(len(line), len(other)) && line[same] == other[same] {
		same++
	}
	mark, text := line[:1], line[1:]
	if skip := same - maxDiffWidth/2; skip > 0 {
		mark, text = mark+"...", text[skip:]
	}
	if len(text) > maxDiffWidth {
		text = text[:maxDiffWidth] + "..."
	}
	return mark + strings.ToValidUTF8(text, "")
}
