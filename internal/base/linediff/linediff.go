// Package linediff compares two texts line by line. It is pure.
package linediff

import (
	"bytes"
	"fmt"
	"iter"
	"unicode/utf8"
)

// Lines describes how b differs from a, like a unified diff. The lines are not escaped. For binary
// data, it yields only the sizes. It needs four bytes of memory for each line of the texts, and a
// table of about 8 MiB at most.
func Lines(a, b []byte) iter.Seq[string] {
	return func(yield func(string) bool) {
		switch {
		case bytes.Equal(a, b):
		case !isText(a) || !isText(b):
			yield(fmt.Sprintf("binary: %d bytes before, %d bytes after", len(a), len(b)))
		default:
			hunks(editScript(split(a), split(b)), yield)
		}
	}
}

func isText(data []byte) bool { return utf8.Valid(data) && bytes.IndexByte(data, 0) < 0 }

// A text is a sequence of lines.
type text struct {
	data   []byte
	bounds []uint32 // the offset of each line, followed by the end of the last
}

func split(data []byte) text {
	bounds := make([]uint32, 1, 2+bytes.Count(data, []byte("\n")))
	for line := range bytes.Lines(data) {
		bounds = append(bounds, bounds[len(bounds)-1]+uint32(len(line)))
	}
	return text{data, bounds}
}

func (t text) len() int                { return len(t.bounds) - 1 }
func (t text) line(i int) []byte       { return t.data[t.bounds[i]:t.bounds[i+1]] }
func (t text) slice(from, to int) text { return text{t.data, t.bounds[from : to+1]} }

// An edit is a line with one of the marks ' ', '-' and '+'.
type edit struct {
	mark byte
	line []byte
}

// maxDiffCells bounds the table of editScript. Beyond it, the diff is correct but not minimal.
const maxDiffCells = 1 << 22

// editScript yields all lines of a and b. Those marked with a space are a longest common subsequence.
func editScript(a, b text) iter.Seq[edit] {
	start, endA, endB := 0, a.len(), b.len()
	for start < min(endA, endB) && bytes.Equal(a.line(start), b.line(start)) {
		start++
	}
	for start < min(endA, endB) && bytes.Equal(a.line(endA-1), b.line(endB-1)) {
		endA, endB = endA-1, endB-1
	}
	head, tail := a.slice(0, start), a.slice(endA, a.len())
	a, b = a.slice(start, endA), b.slice(start, endB)
	return func(yield func(edit) bool) {
		more := true
		emit := func(mark byte, t text, from, to int) {
			for i := from; i < to && more; i++ {
				more = yield(edit{mark, t.line(i)})
			}
		}
		emit(' ', head, 0, head.len())
		i, j, n, m := 0, 0, a.len(), b.len()
		common, width := commonLengths(a, b), m+1
		for common != nil && i < n && j < m {
			switch at := i*width + j; {
			case bytes.Equal(a.line(i), b.line(j)):
				emit(' ', a, i, i+1)
				i, j = i+1, j+1
			case common[at+width] >= common[at+1]:
				emit('-', a, i, i+1)
				i++
			default:
				emit('+', b, j, j+1)
				j++
			}
		}
		emit('-', a, i, n)
		emit('+', b, j, m)
		emit(' ', tail, 0, tail.len())
	}
}

// commonLengths returns a table whose element i*(b.len()+1)+j is the length of a longest common
// subsequence of a from line i and b from line j. It returns nil if a text is empty, or if the
// table would be too large. No length can therefore exceed the square root of maxDiffCells.
func commonLengths(a, b text) []uint16 {
	n, m := a.len(), b.len()
	if n == 0 || m == 0 || int64(n)*int64(m) > maxDiffCells {
		return nil
	}
	width := m + 1
	common := make([]uint16, (n+1)*width)
	for i := n - 1; i >= 0; i-- {
		line := a.line(i)
		for j := m - 1; j >= 0; j-- {
			at := i*width + j
			if bytes.Equal(line, b.line(j)) {
				common[at] = common[at+width+1] + 1
			} else {
				common[at] = max(common[at+width], common[at+1])
			}
		}
	}
	return common
}

// hunks yields the changed lines of an edit script with two lines of context. Each group
// starts with its line number in the new file.
func hunks(script iter.Seq[edit], yield func(string) bool) {
	const context = 2
	show := func(e edit) bool {
		line, terminated := bytes.CutSuffix(e.line, []byte("\n"))
		return yield(string(rune(e.mark))+string(line)) && (terminated || yield(`\ no newline at the end of the file`))
	}
	var (
		number    = 1             // of the next line in the new file
		unchanged = 2*context + 1 // lines since the last change; more than 2*context ends a group
		held      []edit          // the last unchanged lines that have not been shown; at most context
	)
	for e := range script {
		switch {
		case e.mark != ' ':
			if unchanged > 2*context && !yield(fmt.Sprintf("@@ line %d", number-len(held))) {
				return
			}
			held = append(held, e)
			for _, e := range held {
				if !show(e) {
					return
				}
			}
			unchanged, held = 0, held[:0]
		case unchanged < context:
			unchanged++
			if !show(e) {
				return
			}
		default:
			unchanged++
			held = append(held, e)
			if len(held) > context {
				held = append(held[:0], held[1:]...)
			}
		}
		if e.mark != '-' {
			number++
		}
	}
}
