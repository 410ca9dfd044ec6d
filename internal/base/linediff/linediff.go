// Package linediff compares two texts line by line. It is pure.
package linediff

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Lines describes how b differs from a, like a unified diff. The lines are not escaped. For binary
// data, it returns only the sizes.
func Lines(a, b []byte) []string {
	switch {
	case bytes.Equal(a, b):
		return nil
	case !isText(a) || !isText(b):
		return []string{fmt.Sprintf("binary: %d bytes before, %d bytes after", len(a), len(b))}
	}
	return hunks(editScript(slices.Collect(strings.Lines(string(a))), slices.Collect(strings.Lines(string(b)))))
}

func isText(data []byte) bool { return utf8.Valid(data) && bytes.IndexByte(data, 0) < 0 }

// maxDiffCells bounds the table of editScript. Beyond it, the diff is correct but not minimal.
const maxDiffCells = 1 << 22

// editScript returns all lines of a and b, each prefixed with " ", "-" or "+". The lines with
// a space are a longest common subsequence.
func editScript(a, b []string) (script []string) {
	emit := func(mark string, lines ...string) {
		for _, line := range lines {
			script = append(script, mark+line)
		}
	}
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		emit(" ", a[0])
		a, b = a[1:], b[1:]
	}
	n, m := len(a), len(b)
	for n > 0 && m > 0 && a[n-1] == b[m-1] {
		n, m = n-1, m-1
	}
	i, j := 0, 0
	if int64(n)*int64(m) <= maxDiffCells {
		width := m + 1
		common := make([]int32, (n+1)*width) // common[i*width+j] is the length for a[i:n] and b[j:m]
		for i := n - 1; i >= 0; i-- {
			for j := m - 1; j >= 0; j-- {
				if at := i*width + j; a[i] == b[j] {
					common[at] = common[at+width+1] + 1
				} else {
					common[at] = max(common[at+width], common[at+1])
				}
			}
		}
		for i < n && j < m {
			switch at := i*width + j; {
			case a[i] == b[j]:
				emit(" ", a[i])
				i, j = i+1, j+1
			case common[at+width] >= common[at+1]:
				emit("-", a[i])
				i++
			default:
				emit("+", b[j])
				j++
			}
		}
	}
	emit("-", a[i:n]...)
	emit("+", b[j:m]...)
	emit(" ", a[n:]...)
	return script
}

// hunks returns the changed lines of an edit script with two lines of context. Each group
// starts with its line number in the new file.
func hunks(script []string) (lines []string) {
	const context = 2
	number, inHunk := 1, false
	for i, line := range script {
		near := script[max(i-context, 0):min(i+context+1, len(script))]
		shown := slices.ContainsFunc(near, func(s string) bool { return s[0] != ' ' })
		if shown && !inHunk {
			lines = append(lines, fmt.Sprintf("@@ line %d", number))
		}
		if inHunk = shown; shown {
			text, terminated := strings.CutSuffix(line, "\n")
			if lines = append(lines, text); !terminated {
				lines = append(lines, `\ no newline at the end of the file`)
			}
		}
		if line[0] != '-' {
			number++
		}
	}
	return lines
}
