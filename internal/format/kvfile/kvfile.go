// Package kvfile reads keys and values from the files that people and other programs write: .env files, plain lines, CSV and JSON.
//
// The format is detected only where a file has one plausible reading. Any other file is rejected with the line, the cause and the
// fix. Errors name the flags of "meshkv import", the only caller.
package kvfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// A Format is a file syntax. The zero value asks Read to detect it.
type Format string

const (
	Env    Format = "env"    // KEY=VALUE with quotes, comments and an optional "export"
	Plain  Format = "plain"  // KEY=VALUE or KEY VALUE, where the rest of the line is the literal value
	CSV    Format = "csv"    // a delimited table
	JSON   Format = "json"   // one object per key, in a sequence or an array
	Object Format = "object" // one JSON object whose members are the keys
)

// Options override what Read would otherwise detect.
type Options struct {
	Format Format
	// Columns selects the columns for the key, the value and, optionally, the expiry
	// time. Each entry is a header name or a JSON field name. For a table without a
	// header, it is a column number, starting at 1.
	Columns []string
	// Delimiter separates the cells of a table. It is one character, or "tab".
	Delimiter string
}

// Check reports invalid or contradictory options.
func (o Options) Check() error {
	switch {
	case !slices.Contains([]Format{"", Env, Plain, CSV, JSON, Object}, o.Format):
		return fmt.Errorf("unknown --format %q; use env, plain, csv, json or object", o.Format)
	case len(o.Columns) == 1, len(o.Columns) > 3, slices.Contains(o.columnNames(), ""):
		return errors.New("--columns needs KEY,VALUE or KEY,VALUE,EXPIRES, as header names or as positions such as 1,2")
	case len(slices.Compact(slices.Sorted(slices.Values(o.columnNames())))) < len(o.Columns):
		return errors.New("--columns lists a column twice")
	case o.Columns != nil && o.Format != "" && o.Format != CSV && o.Format != JSON:
		return fmt.Errorf("--columns does not apply to --format %s", o.Format)
	case o.Delimiter != "" && o.Format != "" && o.Format != CSV:
		return fmt.Errorf("--delimiter does not apply to --format %s", o.Format)
	case o.Delimiter != "" && o.delimiters() == nil:
		return fmt.Errorf(`invalid --delimiter %q; use one character, or "tab"`, o.Delimiter)
	}
	return nil
}

// columnNames returns the normalized names of the key, value and expiry columns.
func (o Options) columnNames() []string {
	if o.Columns == nil {
		return []string{"key", "value", "expires"}
	}
	return normalizeNames(o.Columns)
}

// normalizeNames ignores case and spacing, so that " Host  Name" matches "host name".
func normalizeNames(names []string) []string {
	out := make([]string, len(names))
	for i, name := range names {
		out[i] = strings.ToLower(strings.Join(strings.Fields(name), " "))
	}
	return out
}

// A Record is one key of a file.
type Record struct {
	Line    int // where the record starts, from 1
	Key     string
	Value   []byte
	Expires time.Time // zero if the key does not expire
	Flags   uint64    // the key's flags in Consul
	// Export is set if the record is a line of a meshkv export, and holds that line as
	// compact JSON. The fields Key to Flags are then unused.
	Export []byte
}

// A reader holds the state of one call of Read.
type reader struct {
	Options
	emit  func(Record) error
	notes []string
}

// Read calls emit for each record of the file, in file order. The notes describe everything that was skipped or interpreted, and
// are meant for the user. JSON in UTF-8 is streamed; other files are read into memory.
func Read(file io.ReaderAt, o Options, emit func(Record) error) (notes []string, err error) {
	if err := o.Check(); err != nil {
		return nil, err
	}
	text, err := OpenText(file)
	if err != nil {
		return nil, err
	}
	r := &reader{Options: o, emit: emit}
	if len(r.Columns) == 0 {
		r.Columns = nil // an empty list selects the default
	}
	if r.Delimiter != "" {
		r.Format = CSV
	}
	err = r.read(text)
	return r.notes, err
}

func (r *reader) read(text *io.SectionReader) error {
	first, err := firstByte(text)
	if err != nil {
		return err
	}
	if r.Format == JSON || r.Format == Object || r.Format == "" && (first == '{' || first == '[') {
		return r.readJSON(text, first)
	}
	lines, err := readLines(text)
	if err != nil {
		return err
	}
	switch {
	case r.Format == Env:
		return r.readEnv(lines)
	case r.Format == Plain:
		return r.readPlain(lines)
	case r.Format == CSV, r.Columns != nil:
		return r.readTable(lines)
	}
	return r.detect(lines)
}

// detect reads a text file whose format the user did not specify.
func (r *reader) detect(lines []string) error {
	first := slices.IndexFunc(lines, func(line string) bool { return !isBlankOrComment(line) })
	if first < 0 {
		return nil
	}
	// Check for KEY=VALUE before searching for a table header. Otherwise a later line
	// of a .env file that contains "id,key,value" would be mistaken for a header.
	if key, _, ok := cutAssignment(lines[first]); ok && !isAmbiguousKey(key) && !isDelimiterHint(lines[first]) {
		return r.readEnv(lines)
	}
	if t := r.findHeader(lines); t != nil {
		return r.readRows(t, lines)
	}
	delimiters := tableDelimiters(slices.DeleteFunc(slices.Clone(lines), isBlankOrComment))
	for i, line := range lines {
		if isBlankOrComment(line) {
			continue
		}
		if err := checkKeyValueLine(line, i == first, delimiters); err != nil {
			return atLine(i+1, err)
		}
	}
	r.notef("reading each line as KEY VALUE: the first word is the key, and the rest is the value")
	return r.readPlain(lines)
}

func (r *reader) notef(format string, args ...any) {
	r.notes = append(r.notes, fmt.Sprintf(format, args...))
}

// A tally counts the lines that one note applies to, and remembers the first of them.
type tally struct{ count, first int }

func (t *tally) add(line int) {
	t.count++
	t.first = cmp.Or(t.first, line)
}

func (r *reader) noteTally(t tally, text string) {
	switch {
	case t.count == 1:
		r.notef("line %d: %s", t.first, text)
	case t.count > 1:
		r.notef("line %d and %d more: %s", t.first, t.count-1, text)
	}
}

func atLine(line int, err error) error { return fmt.Errorf("line %d: %w", line, err) }

func isBlankOrComment(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// firstByte returns the first byte that is not white space, or 0.
func firstByte(text *io.SectionReader) (byte, error) {
	buf := make([]byte, 4096)
	for offset := int64(0); ; offset += int64(len(buf)) {
		n, err := text.ReadAt(buf, offset)
		if rest := bytes.TrimLeft(buf[:n], " \t\r\n"); len(rest) > 0 {
			return rest[0], nil
		}
		if err == io.EOF {
			return 0, nil
		} else if err != nil {
			return 0, err
		}
	}
}
