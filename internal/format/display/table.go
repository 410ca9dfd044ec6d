package display

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// tableBatch limits how many rows a Table buffers to align their columns.
const tableBatch = 256

// A Table writes rows in aligned columns. It flushes them in batches, so that a long
// listing streams.
type Table struct {
	w    *tabwriter.Writer
	rows int
}

// NewTable returns a table that writes to w, with an optional header row.
func NewTable(w io.Writer, header ...string) *Table {
	t := &Table{w: tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)}
	if len(header) > 0 {
		t.Row(header...)
	}
	return t
}

// Row adds a row. Cells are escaped with [Printable], and an empty cell is shown as "-".
func (t *Table) Row(cells ...string) {
	for i, c := range cells {
		cells[i] = Printable(strings.ReplaceAll(c, "\t", " "))
		if c == "" {
			cells[i] = "-"
		}
	}
	fmt.Fprintln(t.w, strings.Join(cells, "\t"))
	if t.rows++; t.rows%tableBatch == 0 {
		t.w.Flush()
	}
}

// Continue adds lines of text under the last row, starting in the given column.
func (t *Table) Continue(column int, lines []string) {
	for _, line := range lines {
		fmt.Fprintln(t.w, strings.Repeat("\t", column)+Printable(strings.ReplaceAll(line, "\t", "    ")))
	}
}

// Flush writes the buffered rows. Call it after the last row.
func (t *Table) Flush() error { return t.w.Flush() }
