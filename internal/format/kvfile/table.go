package kvfile

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

var commonDelimiters = []rune{',', ';', '\t', '|'}

// headerSearchLines is the number of lines that are searched for a header. Spreadsheets often have a title above it.
const headerSearchLines = 20

// delimiters returns the delimiters to try, or nil if the option is invalid.
func (o Options) delimiters() []rune {
	switch c, size := utf8.DecodeRuneInString(o.Delimiter); {
	case o.Delimiter == "":
		return commonDelimiters
	case o.Delimiter == "tab", o.Delimiter == `\t`:
		return []rune{'\t'}
	case size == len(o.Delimiter) && !strings.ContainsRune("\"\r\n\x00\ufffd", c):
		return []rune{c}
	}
	return nil
}

// isDelimiterHint reports whether a line is Excel's "sep=;".
func isDelimiterHint(line string) bool {
	c, ok := strings.CutPrefix(line, "sep=")
	return ok && len(c) == 1 && slices.Contains(commonDelimiters, rune(c[0]))
}

// A table describes the layout of a CSV file.
type table struct {
	delimiter rune
	start     int      // index of the first line of data
	names     []string // normalized column names; nil if there is no header
	width     int      // cells in the header, or else in the first row
	columns   []int    // indexes of the key, the value and, if present, the expiry time
}

func newCSVReader(lines []string, delimiter rune) *csv.Reader {
	r := csv.NewReader(strings.NewReader(strings.Join(lines, "\n")))
	r.Comma, r.FieldsPerRecord = delimiter, -1
	r.TrimLeadingSpace = delimiter != '\t' // trimming would swallow the tab after an empty cell
	return r
}

// readTable reads a file that the user has declared to be a table.
func (r *reader) readTable(lines []string) error {
	if t := r.findHeader(lines); t != nil {
		return r.readRows(t, lines)
	}
	first := slices.IndexFunc(lines, func(line string) bool { return strings.TrimSpace(line) != "" && !isDelimiterHint(line) })
	if first < 0 {
		return nil
	}
	t := &table{start: first}
	for _, name := range r.columnNames() {
		position, err := strconv.Atoi(name)
		if err != nil || position < 1 {
			return atLine(first+1, fmt.Errorf("found no header with the column names %q in the first %d lines; %s", r.requiredNames(), headerSearchLines, tableHint))
		}
		t.columns = append(t.columns, position-1)
	}
	for _, delimiter := range r.delimiters() {
		if first > 0 && r.Delimiter == "" && isDelimiterHint(lines[0]) && lines[0] != "sep="+string(delimiter) {
			continue
		}
		row, err := newCSVReader(lines[first:], delimiter).Read()
		if err != nil || len(row) <= slices.Max(t.columns) {
			continue
		}
		if t.delimiter != 0 {
			return atLine(first+1, fmt.Errorf("both %q and %q could separate the cells; choose one with --delimiter", t.delimiter, delimiter))
		}
		t.delimiter, t.width = delimiter, len(row)
	}
	if t.delimiter == 0 {
		return atLine(first+1, fmt.Errorf("the row does not have %d cells; remove any title, or specify the separator with --delimiter", slices.Max(t.columns)+1))
	}
	return r.readRows(t, lines)
}

// requiredNames returns the columns that a header must have.
func (r *reader) requiredNames() []string {
	if r.Columns == nil {
		return r.columnNames()[:2]
	}
	return r.columnNames()
}

// findHeader returns the table whose header has the selected columns, or nil.
func (r *reader) findHeader(lines []string) *table {
	if _, err := strconv.Atoi(r.columnNames()[0]); err == nil {
		return nil // the columns are positions, so a data row such as "1,2" is not a header
	}
	lines = lines[:min(len(lines), headerSearchLines)]
	for i, line := range lines {
		if strings.TrimSpace(line) == "" {
			continue
		}
		for _, delimiter := range r.delimiters() {
			row, err := newCSVReader(lines[i:], delimiter).Read()
			if err != nil {
				continue
			}
			// A quoted header cell may contain line breaks.
			t := &table{delimiter: delimiter, start: i + 1 + strings.Count(strings.Join(row, ""), "\n"), names: normalizeNames(row), width: len(row)}
			if slices.ContainsFunc(r.requiredNames(), func(name string) bool { return !slices.Contains(t.names, name) }) {
				continue
			}
			for _, name := range r.columnNames() {
				if column := slices.Index(t.names, name); column >= 0 {
					t.columns = append(t.columns, column)
				}
			}
			if slices.ContainsFunc(lines[:i], func(line string) bool { return strings.TrimSpace(line) != "" && !isDelimiterHint(line) }) {
				r.notef("the header is in line %d; skipped the lines above it", i+1)
			}
			return t
		}
	}
	return nil
}

func (r *reader) readRows(t *table, lines []string) error {
	var skipped []string
	for i, name := range t.names {
		switch {
		case name == "" || slices.Contains(t.columns, i):
		case slices.Contains(r.columnNames(), name):
			return atLine(t.start, fmt.Errorf("the header has two columns named %q; rename one", name))
		default:
			skipped = append(skipped, strconv.Quote(name))
		}
	}
	if len(skipped) > 0 {
		r.notef("skipped columns: %s", strings.Join(skipped, ", "))
	}
	if t.names == nil && t.width > len(t.columns) {
		r.notef("skipped the columns that --columns does not list")
	}
	rows := newCSVReader(lines[t.start:], t.delimiter)
	var repeated, padded tally
	for {
		row, err := rows.Read()
		var syntax *csv.ParseError
		switch {
		case err == io.EOF:
			r.noteTally(repeated, "skipped a repeated header")
			r.noteTally(padded, "the value ends with a space, which is stored as part of it")
			return nil
		case errors.As(err, &syntax):
			return atLine(t.start+syntax.StartLine, fmt.Errorf("%w; enclose the cell in double quotes, and double each quote inside it", syntax.Err))
		case err != nil:
			return err
		case strings.TrimSpace(strings.Join(row, "")) == "":
			continue
		}
		line, _ := rows.FieldPos(0)
		line += t.start
		if slices.Equal(normalizeNames(row), t.names) {
			repeated.add(line)
			continue
		}
		record, err := t.record(row)
		if err != nil {
			return atLine(line, err)
		}
		record.Line = line
		if strings.HasSuffix(row[t.columns[1]], " ") {
			padded.add(line)
		}
		if err := r.emit(record); err != nil {
			return err
		}
	}
}

// record converts a row of data.
func (t *table) record(row []string) (rec Record, err error) {
	for i, cell := range row {
		// Reject data in a column without a name. It is usually the rest of a value
		// that contains an unquoted delimiter. The exception is an unnamed column to
		// the left of the data, which is a row index as pandas writes it.
		unnamed := i >= t.width || t.names != nil && t.names[i] == "" && i > slices.Min(t.columns)
		if unnamed && strings.TrimSpace(cell) != "" {
			return rec, fmt.Errorf("the cell %.60q is not in any column; if a value contains the delimiter %q, enclose the value in double quotes", cell, t.delimiter)
		}
	}
	if len(row) <= max(t.columns[0], t.columns[1]) {
		return rec, fmt.Errorf("the row has no key or no value, because it has only %d of %d cells; complete or remove it", len(row), t.width)
	}
	rec.Key, rec.Value = row[t.columns[0]], []byte(row[t.columns[1]])
	switch {
	case rec.Key == "":
		return rec, errors.New("the key is empty; add it, or remove the row")
	case strings.TrimSpace(rec.Key) != rec.Key:
		return rec, fmt.Errorf("the key %.60q starts or ends with white space; remove the space", rec.Key)
	case strings.HasPrefix(row[0], "# "):
		return rec, errors.New("the row looks like a comment, which CSV does not have; remove it")
	}
	if len(t.columns) > 2 && t.columns[2] < len(row) && strings.TrimSpace(row[t.columns[2]]) != "" {
		rec.Expires, err = parseTime(row[t.columns[2]])
	}
	return rec, err
}
