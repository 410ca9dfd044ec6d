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
	lines := linediff.Lines(before, after)
	if bytes.HasSuffix(before, []byte("\n")) == bytes.HasSuffix(after, []byte("\n")) {
		lines = slices.DeleteFunc(lines, func(line string) bool { return line[0] == '\\' }) // the notes of a missing newline
	}
	shown := slices.Clone(lines[:min(len(lines), maxDiffLines)])
	for i, line := range shown {
		shown[i] = excerpt(line, counterpart(lines, i))
	}
	if omitted := len(lines) - len(shown); omitted > 0 {
		shown = append(shown, fmt.Sprintf("... and %s", Plural(omitted, "more line")))
	}
	return shown
}

// indentJSON returns nil unless v is a JSON document in one line. The indentation of deeply nested
// arrays is quadratic, so it also returns nil if there are many.
func indentJSON(v []byte) []byte {
	const maxContainers = 1000
	var out bytes.Buffer
	nested := bytes.Count(v, []byte("[")) + bytes.Count(v, []byte("{"))
	if nested > maxContainers || bytes.Contains(bytes.TrimSpace(v), []byte("\n")) || json.Indent(&out, v, "", "  ") != nil {
		return nil
	}
	return out.Bytes()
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
