package transfer

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/kvfile"
)

// convert returns f in a form that importFile.scan can read, and takes ownership of f.
// A UTF-8 export is used as is. Any other file is translated into a temporary file of
// export lines, each prefixed with its line number in the original.
func (t *Client) convert(f *os.File, o kvfile.Options) (*importFile, error) {
	start := make([]byte, 4096)
	n, err := f.ReadAt(start, 0)
	if err != nil && err != io.EOF {
		return nil, closeWithError(err, f)
	}
	start = start[:n]
	if isSnapshot(start) {
		if f, err = t.convertEtcdSnapshot(f); err != nil {
			return nil, err
		}
		return &importFile{lineFile: lineFile{f: f}}, nil
	}
	if bytes.HasPrefix(bytes.TrimLeft(start, "\ufeff \t\r\n"), []byte(`{"format":"meshkv-export/`)) {
		return &importFile{lineFile: lineFile{f: f}}, nil
	}
	defer f.Close()
	var notes []string
	out, err := bulk.Spool(func(w io.Writer) (err error) {
		notes, err = kvfile.Read(f, o, func(r kvfile.Record) error { return writeRecord(w, r) })
		return err
	})
	if err != nil {
		return nil, err
	}
	return &importFile{lineFile: lineFile{f: out, numbered: true}, notes: notes}, nil
}

// spoolImport validates the lines that write produces, which are numbered as by writeRecord.
func spoolImport(write func(io.Writer) error) (*importFile, error) {
	f, err := bulk.Spool(write)
	if err != nil {
		return nil, err
	}
	e := &importFile{lineFile: lineFile{f: f, numbered: true}}
	if err := e.scan(false); err != nil {
		return nil, closeWithError(err, f)
	}
	return e, nil
}

// withKeyPrefix returns a copy of a section in which prefix precedes each key. The section must
// not be empty.
// If onlyConsul is true, it omits the keys that Consul's clients do not see.
func (e *section) withKeyPrefix(prefix string, onlyConsul bool) (*importFile, error) {
	// The records of a Consul prefix mean nothing under other names, so they become flags and a key.
	flags, mount := make(consulmount.Flags), consulmount.Mount{Prefix: prefix}
	err := e.eachChange(func(_ int, p bulk.KeyChange) error {
		flags.Add(&p.Change)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return spoolImport(func(w io.Writer) error {
		return e.eachChange(func(line int, p bulk.KeyChange) error {
			if p.Key == consulmount.FlagsKey || p.Key == consulmount.CopiesKey || onlyConsul && (p.Verb != client.VerbPut || consulmount.IsForeign(p.Key)) {
				return nil
			}
			if p.Verb == client.VerbPut && p.Flags == 0 {
				p.Flags = flags.Of(p.Key, p.Value)
			}
			pair, _ := mount.Pair(&client.Entry{Key: p.Key})
			p.Key = pair.Key
			if _, err := fmt.Fprintf(w, "%d ", line); err != nil {
				return err
			}
			return display.WriteJSON(w, lineOf(&p))
		})
	})
}

// linePrefix starts a message about a line of the input. The files of a directory have line 0.
func linePrefix(line int) string {
	if line == 0 {
		return ""
	}
	return fmt.Sprintf("line %d: ", line)
}

// A putLine is an export line that puts a value. Unlike exportLine, it keeps an empty
// value in its JSON.
type putLine struct {
	Key     []byte    `json:"key_b64"`
	Value   []byte    `json:"value_b64"`
	Expires time.Time `json:"expires,omitzero"`
	Flags   uint64    `json:"flags,omitempty"`
}

// writeRecord writes r as one line of a numbered lineFile.
func writeRecord(w io.Writer, r kvfile.Record) error {
	// Check the size here, where the line number in the user's file is known. A
	// lineReader could only report the position in the temporary file.
	if n := len(r.Key) + len(r.Value) + len(r.Export); n > maxExportRecord {
		return fmt.Errorf("line %d: the record has %s bytes, more than any keyspace accepts; shorten or remove it", r.Line, display.Thousands(n))
	}
	if r.Export != nil {
		_, err := fmt.Fprintf(w, "%d %s\n", r.Line, r.Export)
		return err
	}
	if _, err := fmt.Fprintf(w, "%d ", r.Line); err != nil {
		return err
	}
	return display.WriteJSON(w, putLine{append([]byte{}, r.Key...), append([]byte{}, r.Value...), r.Expires, r.Flags})
}

// closeWithError closes f and returns err.
func closeWithError(err error, f *os.File) error {
	f.Close()
	return err
}
