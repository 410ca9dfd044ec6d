package plan

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// A Change is a file that differs between two pushes. Old is nil for a new file, and New is
// nil for a removed one.
type Change struct {
	Path     string
	Old, New *File
}

// Changes compares two indexes. The result is sorted by path.
func Changes(from, to Index) (changes []Change) {
	for _, f := range from.Files {
		if g, ok := to.Find(f.Path); !ok {
			changes = append(changes, Change{f.Path, &f, nil})
		} else if !f.Same(g) {
			changes = append(changes, Change{f.Path, &f, &g})
		}
	}
	for _, g := range to.Files {
		if _, ok := from.Find(g.Path); !ok {
			changes = append(changes, Change{g.Path, nil, &g})
		}
	}
	slices.SortFunc(changes, func(a, b Change) int { return strings.Compare(a.Path, b.Path) })
	return changes
}

// Kind returns "added", "removed" or "changed".
func (c Change) Kind() string {
	switch {
	case c.Old == nil:
		return "added"
	case c.New == nil:
		return "removed"
	}
	return "changed"
}

// Diff describes the change in lines of text. chunks must hold both versions of the file.
func (c Change) Diff(chunks Chunks) (lines []string) {
	var before, after File
	if c.Old != nil {
		before = *c.Old
	}
	if c.New != nil {
		if after = *c.New; before.Executable != after.Executable {
			lines = append(lines, fmt.Sprint("executable: ", after.Executable))
		}
	}
	a, b := chunks.Join(before.Chunks), chunks.Join(after.Chunks)
	switch {
	case bytes.Equal(a, b):
		return lines
	case !isText(a) || !isText(b):
		return append(lines, fmt.Sprintf("binary: %d bytes before, %d bytes after", len(a), len(b)))
	}
	return append(lines, hunks(editScript(slices.Collect(strings.Lines(string(a))), slices.Collect(strings.Lines(string(b)))))...)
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
