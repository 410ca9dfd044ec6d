package transfer

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"iter"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/kvfile"
)

// This file reads and validates the whole input of an import, before any node is
// contacted. The input consists of export lines; convert translates other formats
// first. CRLF, blank lines, a byte order mark and unsorted keys are accepted.

// A lineFile is a file of export lines.
type lineFile struct {
	f        *os.File
	numbered bool // each line starts with its line number in the user's file, and a space
}

// A section is the validated part of an input file that belongs to one keyspace.
type section struct {
	lineFile
	header  exportHeader // its Format is empty if the file has no header
	trailer exportTrailer
	from    int64 // offset of the first change
	line    int   // number of the line before the first change
	lines   int   // number of changes
	// order holds the positions of the changes, sorted by key. It is nil if the file is
	// already sorted.
	order []linePosition

	// beside lists the sections that may have Consul keys of this one, and includes it unless it is empty.
	beside   []*section
	selected bool // ImportAll imports the section

	payloadBytes int64 // total size of all keys and values
	expired      int   // changes whose expiry time had passed when the file was read
	flagged      int   // changes that have Consul flags

	needsPrograms bool // some changes have flags, expiry times or long keys; see checkStrongFeatures
}

// A linePosition locates a change in a file.
type linePosition struct {
	key  string
	at   int64
	line int
}

// An importFile is an open, validated input file, with one section per keyspace.
type importFile struct {
	lineFile
	sections []*section
	notes    []string // messages for the user about what the conversion skipped or interpreted
}

func (e *importFile) close() { e.f.Close() }

// openImport opens an input, converts it if needed, and validates it.
func (t *Client) openImport(in bulk.Input, o *ImportOptions) (*importFile, error) {
	syntax := kvfile.Options{Format: kvfile.Format(o.Format), Columns: o.Columns, Delimiter: o.Delimiter}
	if err := syntax.Check(); err != nil {
		return nil, usererr.Usagef("%w", err)
	}
	f, err := in.Open()
	if err != nil {
		return nil, err
	}
	e, err := t.convert(f, syntax)
	if err == nil {
		if err = e.scan(o.Force); err != nil {
			e.close()
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s cannot be imported, and nothing was changed: %w", in.Name(), err)
	}
	return e, nil
}

// A lineReader reads the non-blank lines of a lineFile.
type lineReader struct {
	lineFile
	r    *bufio.Reader
	at   int64 // offset of the current line
	next int64 // offset of the next line
	n    int   // number of the current line, from 1
}

// reader returns a lineReader that starts at the byte offset from. The argument line is
// the number of the line before that offset.
func (f lineFile) reader(from int64, line int) *lineReader {
	l := &lineReader{lineFile: f, r: bufio.NewReader(nil)}
	l.seek(from, line)
	return l
}

func (l *lineReader) seek(from int64, line int) {
	l.r.Reset(io.NewSectionReader(l.f, from, 1<<62))
	l.next, l.n = from, line
}

// read returns the next line without its line ending, or io.EOF.
func (l *lineReader) read() ([]byte, error) {
	for {
		var line []byte
		for {
			part, err := l.r.ReadSlice('\n')
			if line = append(line, part...); len(line) > maxExportLine {
				return nil, fmt.Errorf("line %d is longer than %d MiB", l.n+1, maxExportLine>>20)
			}
			if err == nil || err == io.EOF && len(line) > 0 {
				break
			}
			if err != bufio.ErrBufferFull {
				return nil, err
			}
		}
		l.at, l.next, l.n = l.next, l.next+int64(len(line)), l.n+1
		line = bytes.TrimPrefix(line, []byte("\ufeff")) // each of several concatenated files may have a byte order mark
		if l.numbered {
			number, rest, _ := bytes.Cut(line, []byte(" "))
			l.n, _ = strconv.Atoi(string(number)) // cannot fail: writeRecord wrote the number
			line = rest
		}
		line = bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r"))
		if len(bytes.TrimSpace(line)) > 0 {
			return line, nil
		}
	}
}

// scan splits the file into sections and validates them. If force is true, it accepts a
// section with a wrong or missing checksum.
func (e *importFile) scan(force bool) error {
	r := e.reader(0, 0)
	var (
		p    *section // the current section; nil after its trailer
		keys keyGrouper
		sum  hash.Hash
		last int // number of the previous non-blank line
	)
	startSection := func(head exportHeader, from int64, line int) error {
		if slices.ContainsFunc(e.sections, func(o *section) bool { return o.header.Keyspace == head.Keyspace }) {
			return fmt.Errorf("line %d: the file contains keyspace %s twice; remove one of the exports", r.n, display.Printable(head.Keyspace))
		}
		p = &section{lineFile: e.lineFile, header: head, from: from, line: line}
		e.sections, keys, sum = append(e.sections, p), keyGrouper{}, sha256.New()
		return nil
	}
	endSection := func() error {
		if p == nil {
			return nil
		}
		p.trailer.Keys = keys.n
		if !keys.unsorted {
			return nil
		}
		return p.sort()
	}
	checkTruncated := func() error {
		if p != nil && p.header.Format != "" && !force {
			return fmt.Errorf(`the export of keyspace %s is truncated after line %d; export it again, or use "meshkv import --force" to import the lines that are present`, display.Printable(p.header.Keyspace), last)
		}
		return endSection()
	}
	for {
		line, err := r.read()
		if err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		var numbered struct{ Format string } // decoded first, because a newer format may have other fields
		if json.Unmarshal(line, &numbered) == nil && numbered.Format != "" {
			if numbered.Format != exportFormat {
				return fmt.Errorf("line %d: the export has format %s, but this version reads only %s; use a newer meshkv", r.n, display.Printable(numbered.Format), exportFormat)
			}
			var head exportHeader
			var strict struct{ Settings *client.SettingsChange } // rejects an unknown setting, which would be lost
			if err := cmp.Or(json.Unmarshal(line, &strict), json.Unmarshal(line, &head)); err != nil {
				return fmt.Errorf("line %d: invalid export header: %v", r.n, err) // not %w, as below
			}
			if err := checkTruncated(); err != nil {
				return err
			}
			if err := startSection(head, r.next, r.n); err != nil {
				return err
			}
		} else {
			l, err := parseExportLine(line, r.n)
			if err != nil {
				return err
			}
			if p == nil {
				if len(e.sections) > 0 {
					return fmt.Errorf("line %d follows the checksum line of the export; move it above that line and pass --force", r.n)
				}
				if err := startSection(exportHeader{}, r.at, r.n-1); err != nil {
					return err
				}
			}
			if l.End != nil {
				if err := endSection(); err != nil {
					return err
				}
				if !force && (l.End.SHA256 != hex.EncodeToString(sum.Sum(nil)) || l.End.Keys != keys.n) {
					return fmt.Errorf(`the export does not match its checksum in line %d; if you edited it, use "meshkv import --force"`, r.n)
				}
				p = nil
				continue
			}
			c, err := l.change()
			if err != nil {
				return fmt.Errorf("line %d: %v", r.n, err) // not %w: a wrapped ErrBadRequest would be reported as a usage error
			}
			if _, err := keys.add(c, r.n); err != nil {
				return err
			}
			p.lines++
			if c.Flags != 0 {
				p.flagged++
			}
			p.needsPrograms = p.needsPrograms || c.Flags != 0 || c.Expires.After(time.Now()) || len(c.Key) > client.MaxKey
			p.payloadBytes += int64(len(c.Key) + len(c.Value))
			if !c.Expires.IsZero() && !c.Expires.After(time.Now()) {
				p.expired++
			}
		}
		last = r.n
		sum.Write(line)
		sum.Write([]byte("\n"))
	}
	if len(e.sections) == 0 {
		return errors.New("it is empty or contains no keys")
	}
	return checkTruncated()
}

// sort builds e.order for a section whose keys are not sorted. It also rejects
// duplicate keys that were not adjacent in the file.
func (e *section) sort() error {
	r := e.reader(e.from, e.line)
	for range e.lines {
		p, err := r.change()
		if err != nil {
			return err
		}
		e.order = append(e.order, linePosition{p.Key, r.at, r.n})
	}
	slices.SortStableFunc(e.order, func(a, b linePosition) int { return strings.Compare(a.key, b.key) })
	e.trailer.Keys = 0
	for _, err := range e.keys() {
		if err != nil {
			return err
		}
		e.trailer.Keys++
	}
	return nil
}

// change parses the next line.
func (l *lineReader) change() (bulk.KeyChange, error) {
	line, err := l.read()
	if err != nil {
		return bulk.KeyChange{}, err
	}
	x, err := parseExportLine(line, l.n)
	if err != nil {
		return bulk.KeyChange{}, err
	}
	return x.change()
}

// eachChange calls fn for each change in file order, until fn returns an error.
func (e *section) eachChange(fn func(line int, p bulk.KeyChange) error) error {
	r := e.reader(e.from, e.line)
	for range e.lines {
		p, err := r.change()
		if err != nil {
			return fmt.Errorf("the file changed while it was being read: %w", err)
		}
		if err := fn(r.n, p); err != nil {
			return err
		}
	}
	return nil
}

// keys yields the keys in byte order.
func (e *section) keys() iter.Seq2[bulk.KeyState, error] {
	return func(yield func(bulk.KeyState, error) bool) {
		var keys keyGrouper
		r := e.reader(e.from, e.line)
		for i := range e.lines {
			if e.order != nil {
				r.seek(e.order[i].at, e.order[i].line-1)
			}
			p, err := r.change()
			if err != nil {
				yield(bulk.KeyState{}, fmt.Errorf("the file changed while it was being read: %w", err))
				return
			}
			complete, err := keys.add(p, r.n)
			if err != nil {
				yield(bulk.KeyState{}, err)
				return
			}
			if complete != nil && !yield(*complete, nil) {
				return
			}
		}
		if keys.n > 0 {
			yield(keys.k, nil)
		}
	}
}

// A keyGrouper groups consecutive changes by key.
type keyGrouper struct {
	k        bulk.KeyState  // the current key
	n        int            // keys so far, including the current one
	lines    map[string]int // line numbers of the current key's changes, by path
	unsorted bool           // the keys are not sorted
}

// add adds the change p to the current key. If p belongs to a different key, add starts
// that key and returns the previous key, which is now complete.
func (g *keyGrouper) add(p bulk.KeyChange, line int) (complete *bulk.KeyState, err error) {
	if g.n == 0 || p.Key != g.k.Key {
		if g.n > 0 {
			before := g.k
			complete = &before
			g.unsorted = g.unsorted || p.Key < g.k.Key
		}
		g.k, g.lines = bulk.KeyState{Key: p.Key, Kind: bulk.KindOf(p.Verb)}, make(map[string]int, 1)
		g.n++
	}
	first, twice := g.lines[p.PathID()]
	switch {
	case twice:
		return nil, fmt.Errorf("line %d: duplicate key %.60q, first set in line %d; remove one of them", line, p.Key, first)
	case p.Verb == client.VerbPersist, p.Verb == client.VerbIncrement, p.Verb == client.VerbExpire && g.k.Kind == client.TypeRegister:
		return nil, fmt.Errorf(`line %d: key %.60q: %v cannot be imported here; use counter-add for a counter, "expires" for a plain value, and expire only after the other lines of a key`, line, p.Key, p.Verb)
	case bulk.KindOf(p.Verb) != g.k.Kind && p.Verb != client.VerbExpire:
		return nil, fmt.Errorf("line %d: key %.60q is both a %s and a %s; use one type per key", line, p.Key, g.k.Kind, bulk.KindOf(p.Verb))
	}
	g.lines[p.PathID()] = line
	g.k.Changes = append(g.k.Changes, p)
	return complete, nil
}

// parseExportLine reads line n. A line without a verb is a put.
func parseExportLine(line []byte, n int) (l exportLine, err error) {
	if !utf8.Valid(line) { // reject invalid UTF-8, which encoding/json would silently replace with U+FFFD
		return l, fmt.Errorf("line %d: invalid UTF-8; put binary data in key_b64, path_b64 or value_b64 as base64", n)
	}
	d := json.NewDecoder(bytes.NewReader(line))
	d.DisallowUnknownFields() // an unknown field would be lost silently
	err = d.Decode(&l)
	var wrong *json.UnmarshalTypeError
	switch {
	case errors.As(err, &wrong) && wrong.Field == "", errors.Is(err, io.ErrUnexpectedEOF):
		return l, fmt.Errorf(`line %d: expected one object per line, such as {"key":"a","value":"1"}`, n)
	case errors.As(err, &wrong) && errors.As(err, new(base64.CorruptInputError)):
		return l, fmt.Errorf("line %d: %q is not valid base64; encode it, or put the text in the field without _b64", n, wrong.Field)
	case errors.As(err, &wrong):
		return l, fmt.Errorf("line %d: %q cannot be a %s: %s", n, wrong.Field, wrong.Value, jsonForm(wrong.Field))
	case err != nil:
		return l, fmt.Errorf("line %d: invalid export line: %s", n, oldmessage.Detail(err, "json"))
	}
	if _, err := d.Token(); err != io.EOF {
		return l, fmt.Errorf("line %d: text follows the object; write one object per line", n)
	}
	plain := l.End == nil && l.Verb == ""
	if plain || bytes.Contains(line, []byte("null")) {
		var fields map[string]any
		if err := json.Unmarshal(line, &fields); err != nil {
			return l, fmt.Errorf("line %d: %w", n, err)
		}
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			if fields[name] == nil {
				return l, fmt.Errorf("line %d: %q is null; remove the field, or give it a value", n, name)
			}
		}
		if plain && fields["value"] == nil && fields["value_b64"] == nil {
			return l, fmt.Errorf(`line %d has no "value"`, n)
		}
	}
	if plain {
		l.Verb = client.VerbPut.String()
	}
	return l, nil
}

// jsonForm describes the JSON type that a field requires.
func jsonForm(field string) string {
	switch strings.ToLower(field) {
	case "flags":
		return "use an unsigned 64-bit integer"
	case "n", "end.keys":
		return "use an integer"
	case "path", "path_b64":
		return `use an array of strings, such as ["name"]`
	case "end":
		return "use the last line as the export wrote it"
	case "expires":
		return `use a time such as "2030-01-31T12:00:00Z"`
	}
	return "use a string"
}
